"""The jobs of PostgreSQL. The database is four times as large as the buffers, so most queries read a file."""

import contextlib
import functools
from collections.abc import Iterator
from pathlib import Path

from processes import Failure, Word, run, shell, timed, wait_for
from service import AS_NOBODY, RUNTIME, expect, newest, running

# About 128 MB.
SCALE = 8
# Still more than the buffers. Loading the full size in each run would take too long.
LOAD_SCALE = 3
SETTINGS = ("--shared_buffers=32MB", "--autovacuum=off", "--listen_addresses=")


def program(name: str) -> Path:
    return newest("lib/postgresql/*/bin/initdb").with_name(name)


def client(name: str, *arguments: str) -> list[Word]:
    return [*AS_NOBODY, f"PGHOST={RUNTIME}", "PGUSER=postgres", program(name), *arguments]


def query(database: str, statement: str) -> int:
    return int(run(*client("psql", "--no-psqlrc", "--tuples-only", "--command", statement, database)))


@contextlib.contextmanager
def server(data: Path) -> Iterator[None]:
    with running(RUNTIME / ".s.PGSQL.5432", program("postgres"), "-D", data, "-k", RUNTIME, *SETTINGS):
        wait_for("PostgreSQL", lambda: query("postgres", "SELECT 1"))
        yield


@functools.cache
def original() -> Path:
    """The empty data directory is created once, in memory. Copying it is much faster than creating it at a place."""
    data = RUNTIME / "postgres"
    run(*AS_NOBODY, program("initdb"), "--auth=trust", "--username=postgres", data)
    return data


def data_in(site: Path) -> Path:
    if not (site / "postgres").exists():
        shell(f"cp -a --sparse=never {original()} postgres; sync postgres", site)
        with server(site / "postgres"):
            fill("postgres", SCALE)
    return site / "postgres"


def fill(database: str, scale: int) -> float:
    seconds, _ = timed(*client("pgbench", "--initialize", "--quiet", f"--scale={scale}", database))
    expect("accounts", query(database, "SELECT count(*) FROM pgbench_accounts"), scale * 100_000)
    return seconds


def load(site: Path) -> float:
    # An empty database that exists already. A new one would cost 300 files.
    database = "template1"
    with server(data_in(site)):
        seconds = fill(database, LOAD_SCALE)
        # The step `d` drops the tables, for the next run.
        run(*client("pgbench", "--initialize", "--init-steps=d", database))
    return seconds


def transactions(site: Path, scripts: list[str], count: int, clients: int = 1) -> float:
    with server(data_in(site)):
        # A running database has read its table and its index lately. An idle one may have left the caches.
        query("postgres", "SELECT sum(abalance) FROM pgbench_accounts")
        query("postgres", "SELECT count(*) FROM (SELECT aid FROM pgbench_accounts ORDER BY aid) AS sorted")
        # Fills the buffers. Another seed, so that they do not hold the very rows of the job.
        pgbench(["select-only"], 3000, clients=1, seed=2)
        return pgbench(scripts, count, clients, seed=1)


def pgbench(scripts: list[str], count: int, clients: int, seed: int) -> float:
    options = [f"--builtin={script}" for script in scripts]
    options += [f"--client={clients}", f"--transactions={count // clients}", f"--random-seed={seed}"]
    seconds, report = timed(*client("pgbench", "--no-vacuum", *options))
    if f"actually processed: {count}/{count}\n" not in report:
        raise Failure(f"pgbench has not completed {count} transactions: {report}")
    return seconds
