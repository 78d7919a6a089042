"""Takes shared locks through two mounts, on a file whose name ends like that of LMDB's lock file."""

import fcntl

files = [open(f"{mount}/my-lock", "w+") for mount in ("mnt1", "other")]
for file in files:
    fcntl.lockf(file, fcntl.LOCK_SH | fcntl.LOCK_NB)
