"""Locks a file, renames or removes it, and unlocks it. Hangs if another mount does not get the lock afterwards."""

import fcntl
import os

for before, after in [("a", "a-shm"), ("b-shm", "b"), ("c-shm", None), ("d", None)]:
    holder = open(f"mnt1/{before}", "w")
    successor = open(f"other/{before}", "w")
    fcntl.lockf(holder, fcntl.LOCK_EX)
    if after:
        os.rename(f"mnt1/{before}", f"mnt1/{after}")
        os.stat(f"mnt1/{after}")
    else:
        os.unlink(f"mnt1/{before}")
    fcntl.lockf(holder, fcntl.LOCK_UN)
    fcntl.lockf(successor, fcntl.LOCK_EX)
