"""copy_and_kill.py PROCESS: copies 1 KiB 200 times with O_SYNC.

Kills the mount's process before closing the copy.
"""

import os
import signal
import sys

source = os.open("copy/d/source", os.O_RDONLY)
copy = os.open("copy/d/copy", os.O_WRONLY | os.O_CREAT | os.O_SYNC)
for _ in range(200):
    os.copy_file_range(source, copy, 1024, 0)
os.kill(int(sys.argv[1]), signal.SIGKILL)
