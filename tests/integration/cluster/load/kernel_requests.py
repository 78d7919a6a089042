"""HERE THERE METRICS: counts the requests that the kernel sends to one mount for the calls of common programs.

Prints the arguments of note_count for each job.
"""

import fcntl
import io
import os
import re
import subprocess
import sys
import tarfile
import time
from collections.abc import Callable
from http.client import HTTPConnection
from pathlib import Path

FILES = 200
# QUIET_TIME of src/fuse/kernel_cache/names/policy.rs
QUIET_SECONDS = 1


def requests() -> int:
    connection = HTTPConnection(sys.argv[3])
    connection.request("GET", "/metrics")
    metrics = connection.getresponse().read().decode()
    return sum(map(int, re.findall(r"^keelfs_fuse_request_duration_seconds_count\S* (\d+)$", metrics, re.MULTILINE)))


def untar(top: Path) -> None:
    archive = io.BytesIO()
    with tarfile.open(fileobj=archive, mode="w") as tar:
        for number in range(FILES):
            member = tarfile.TarInfo(f"tree/a/b/{number // 20}/{number}")
            member.size = 4
            tar.addfile(member, io.BytesIO(b"text"))
    subprocess.run(["tar", "x", "-C", top], input=archive.getvalue(), check=True)


def serve_pages(top: Path) -> None:
    """As PHP, which looks for the same files and missing names again and again."""
    (top / "lib/plugins").mkdir(parents=True)
    (top / "lib/plugins/found.php").touch()
    for _ in range(1000):
        assert (top / "lib/plugins/found.php").exists()
        assert not (top / "lib/plugins/missing.php").exists()


def update_table(top: Path) -> None:
    """As PostgreSQL, which asks for the size of a table at each query. Every second write extends the table."""
    with (top / "table").open("wb", buffering=0) as table:
        for write in range(200):
            os.pwrite(table.fileno(), b"x", write // 2)
            for _ in range(10):
                assert table.seek(0, os.SEEK_END) == write // 2 + 1


def rename_and_remove(top: Path) -> None:
    """If these changes waited for their cached names, the mount would stop caching names."""
    for number in range(50):
        file = top / str(number)
        file.touch()
        assert all(file.exists() for _ in range(100))
        file.rename(top / "renamed").unlink()
        assert not file.exists()


def count(job: Callable[[Path], None], least: int, most: int) -> None:
    top = Path(sys.argv[1], job.__name__)
    top.mkdir()
    before = requests()
    job(top)
    print(job.__name__, requests() - before, least, most)


def a_cached_name_becomes_an_index() -> None:
    """The mount sees no lookup of the new name."""
    file = Path(sys.argv[1], "index")
    file.touch()
    assert all(file.exists() for _ in range(10))
    with file.rename(f"{file}-shm").open() as here, Path(sys.argv[2], "index-shm").open() as there:
        fcntl.lockf(there, fcntl.LOCK_SH | fcntl.LOCK_NB)
        try:
            fcntl.lockf(here, fcntl.LOCK_SH | fcntl.LOCK_NB)
        except OSError:
            return
    sys.exit("two mounts have locked one index")


if __name__ == "__main__":
    count(untar, 7 * FILES, 14 * FILES)
    # The first job makes the mount borrow. For this time afterwards, one name of each path stays uncached.
    time.sleep(QUIET_SECONDS)
    count(serve_pages, 10, 200)
    count(update_table, 400, 600)
    count(rename_and_remove, 400, 1500)
    a_cached_name_becomes_an_index()
