"""Writes to a buffer under a lock, and flushes the buffer after the unlock.

The thread that has opened the file has ended.
"""

import concurrent.futures
import fcntl
import os
import time

with concurrent.futures.ThreadPoolExecutor() as pool:
    state = pool.submit(open, "away/app/state", "w").result()

with open("away/app/lock", "w") as lock:
    fcntl.flock(lock, fcntl.LOCK_EX)
    state.write("stale\n")
    print("locked", flush=True)
    while not os.path.exists("go"):
        time.sleep(0.1)

# The release of the lock continues after the close.
time.sleep(1)
try:
    state.close()
    print("flushed")
except OSError as error:
    print(error.strerror)
