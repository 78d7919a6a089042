"""hold-lock.py FILE: locks the whole file with fcntl, prints its own process id, and waits to be killed."""

import fcntl
import os
import sys
import time

with open(sys.argv[1], "r+") as file:
    fcntl.lockf(file, fcntl.LOCK_EX)
    print(os.getpid(), flush=True)
    time.sleep(200)
