"""crowd.py DIRECTORY: opens files, and when `go` exists, reads and writes a megabyte of each, all at the same time."""

import os
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

READERS = 400
WRITERS = 70
BLOCK = os.urandom(1000 * 1000)

directory = Path(sys.argv[1])
(directory / "film").write_bytes(BLOCK)
readers = [os.open(directory / "film", os.O_RDONLY) for _ in range(READERS)]
writers = [os.open(directory / str(number), os.O_WRONLY | os.O_CREAT) for number in range(WRITERS)]
Path("opened").touch()
while not Path("go").exists():
    time.sleep(0.1)

with ThreadPoolExecutor(READERS + WRITERS) as pool:
    reads = [pool.submit(os.pread, file, len(BLOCK), 0) for file in readers]
    writes = [pool.submit(os.write, file, BLOCK) for file in writers]
    Path("called").touch()
    assert all(read.result() == BLOCK for read in reads)
    assert all(write.result() == len(BLOCK) for write in writes)
