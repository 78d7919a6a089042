"""SQLite databases in WAL mode on the mounts `plain` and `other`.

Each connection has a process of its own, because any close of a file ends the locks of the whole process.
"""

import mmap
import multiprocessing
import os
import shutil
import sqlite3
import subprocess
import threading
from contextlib import closing, contextmanager
from pathlib import Path

# The index grows by one region after this number of frames in the log.
REGION_BYTES = 32768
FIRST_REGION_FRAMES = 4062
WRITERS = 3
INSERTS = 15
processes = multiprocessing.get_context("fork")


def connect(uri):
    database = sqlite3.connect(f"file:{uri}", uri=True, isolation_level=None, timeout=300)
    database.execute("pragma wal_autocheckpoint = 0")
    return database


def count(database):
    return database.execute("select count(*) from rows").fetchall()[0][0]


def start(work, *arguments):
    process = processes.Process(target=work, args=arguments, daemon=True)
    process.start()
    return process


def expect_success(process):
    process.join()
    assert process.exitcode == 0


def create(path):
    with closing(connect(path)) as database:
        database.executescript("pragma page_size = 512; pragma journal_mode = wal; create table rows(number unique)")


def insert(database):
    """With a stale index, the number is a duplicate, or rows are lost."""
    database.execute("insert into rows select count(*) from rows")


def expect_rows(uri, rows):
    with closing(connect(uri)) as database:
        assert count(database) == rows
        assert database.execute("pragma integrity_check").fetchall() == [("ok",)]


def insert_and_reconnect(path):
    for _ in range(INSERTS // 5):
        with closing(connect(path)) as database:
            for _ in range(5):
                insert(database)


def insert_and_stay(path, inserted):
    database = connect(path)
    insert(database)
    inserted.send(True)
    threading.Event().wait()


@contextmanager
def server(path):
    """Inserts a row, and keeps the database open. It is killed in the end, so the log and the index stay."""
    receiver, sender = processes.Pipe(duplex=False)
    process = start(insert_and_stay, path, sender)
    sender.close()
    receiver.recv()
    yield
    process.kill()
    process.join()


def copy_until(indexes, done):
    while not done.wait(0.05):
        for index in indexes:
            index.read_bytes()


def copy_with_long_log(path):
    """Prepared on the local disk, which is faster."""
    local = f"local-{path.parent}"
    create(local)
    with closing(connect(local)) as database:
        database.executescript("pragma synchronous = off; create table filler(number); insert into filler values (0)")
        for _ in range(FIRST_REGION_FRAMES - 30):
            database.execute("update filler set number = number + 1")
        shutil.copy(local, path)
        shutil.copy(f"{local}-wal", f"{path}-wal")


def the_index_grows_while_programs_use_it(here, there):
    path = here / f"shared-{here}"
    index = Path(f"{path}-shm")
    copy_with_long_log(path)
    with server(path):
        assert index.stat().st_size == REGION_BYTES
        done = processes.Event()
        backup = start(copy_until, [index, there / index.name], done)
        writers = [start(insert_and_reconnect, path) for _ in range(WRITERS)]
        for writer in writers:
            expect_success(writer)
        done.set()
        expect_success(backup)
        assert index.stat().st_size == 2 * REGION_BYTES
        expect_rows(f"{path}?mode=ro&readonly_shm=1", 1 + WRITERS * INSERTS)
        subprocess.run(["sqlite3", path, "pragma wal_checkpoint(truncate)"], check=True)
    expect_rows(there / path.name, 1 + WRITERS * INSERTS)


def a_database_moves_and_comes_back(here, there):
    create(here / "moving")
    rows = 0
    for mount in [here, there] * 3:
        with server(mount / "moving"):
            expect_success(start(insert_and_reconnect, mount / "moving"))
            # Both kernels have pages of this index when the database moves.
            for reader in (here, there):
                assert (reader / "moving-shm").read_bytes()
        rows += 1 + INSERTS
    subprocess.run(["keelfs", "snapshot", "create", "crashed"], check=True)
    expect_rows(here / "moving", rows)
    expect_rows(f"{here}/.snapshots/crashed/moving?mode=ro", rows)


def writes_and_stores_do_not_undo_each_other(here, there):
    name = f"plain-{here}-shm"
    page = mmap.PAGESIZE
    with open(here / name, "w+b", buffering=0) as file:
        file.write(b"a" * page)
        (there / name).write_bytes(b"b" * page)
        assert os.pread(file.fileno(), page, 0) == b"b" * page
        with mmap.mmap(file.fileno(), page) as mapping:
            mapping[0:1] = b"1"
            os.pwrite(file.fileno(), b"23", 1)
            mapping[2:3] = b"4"
            # The file grows by a part of a page, which the kernel may keep locked until the reply.
            os.pwrite(file.fileno(), b"5", page + 1)
            mapping.flush()
    assert (there / name).read_bytes() == b"124" + b"b" * (page - 3) + b"\0" + b"5"


plain = Path("plain")
other = Path("other")
for mounts in [(plain, other), (other, plain)]:
    writes_and_stores_do_not_undo_each_other(*mounts)
    the_index_grows_while_programs_use_it(*mounts)
a_database_moves_and_comes_back(plain, other)
