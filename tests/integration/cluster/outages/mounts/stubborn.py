"""stubborn.py KIND: a service that never exits and never opens its file again. Prints the result of each store."""

import fcntl
import itertools
import os
import sqlite3
import sys
import time

kind = sys.argv[1]
path = f"away/app/{kind}"

if kind.endswith("sqlite"):
    database = sqlite3.connect(path, isolation_level=None)
    database.executescript("pragma journal_mode = wal; create table t(n)")
else:
    log = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_APPEND)
if kind == "flock":
    fcntl.flock(log, fcntl.LOCK_EX)
if kind == "unlinked":
    os.unlink(path)

for number in itertools.count(1):
    try:
        if kind.endswith("sqlite"):
            database.execute("insert into t values (?)", (number,))
        else:
            os.write(log, f"{number}\n".encode())
        print("stored", flush=True)
    except (OSError, sqlite3.Error) as error:
        print(error, flush=True)
    time.sleep(0.3)
