"""Becomes a daemon without exec, syncs a directory, and appends the result to `daemon.out`."""

import os
import time

launcher = os.getpid()
if os.fork():
    os._exit(0)
os.setsid()
while os.getppid() == launcher:
    time.sleep(0.01)

try:
    os.fsync(os.open("away/app", os.O_RDONLY))
    result = "synced"
except OSError as error:
    result = error.strerror
with open("daemon.out", "a") as results:
    print(result, file=results)
