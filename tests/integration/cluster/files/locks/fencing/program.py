"""program.py DIRECTORY NAME HOW: locks NAME.lock, and changes other files once `go` exists. Prints what succeeds."""

import errno
import fcntl
import mmap
import os
import sys
import time

directory, name, how = sys.argv[1:]
path = f"{directory}/{name}"
has_mappings = os.environ.get("HAS_SHARED_MAPPINGS") != "no"


def create(suffix):
    return os.open(path + suffix, os.O_RDWR | os.O_CREAT)


def attempt(what, change):
    try:
        change()
        print(what, flush=True)
    except OSError as error:
        # The outcome of a request that was in flight may be unknown.
        if error.errno not in (errno.EIO, errno.ETIMEDOUT):
            raise


if how == "fcntl":
    lock = create(".lock")
    fcntl.lockf(lock, fcntl.LOCK_EX)
if how == "daemon":
    lock = create(".lock")
    fcntl.flock(lock, fcntl.LOCK_EX)
    if os.fork():
        sys.exit()
data = create(".data")
mapped = create(".mapped")
os.write(mapped, b"---")
os.fsync(mapped)
if has_mappings:
    pages = mmap.mmap(mapped, 3)
    pages[:] = b"old"
open(f"{name}.ready", "w").close()

deadline = time.monotonic() + 300
while not os.path.exists("go"):
    assert time.monotonic() < deadline
    time.sleep(0.1)

attempt("write", lambda: os.write(data, b"old"))
attempt("unlink", lambda: os.unlink(path + ".data"))
if how == "fcntl":
    os.close(lock)
    attempt("write", lambda: os.write(data, b"old"))
    attempt("anew", lambda: os.write(create(".new"), b"new"))
if has_mappings:
    pages[:] = b"old"
    attempt("store", pages.flush)
print("end", flush=True)
