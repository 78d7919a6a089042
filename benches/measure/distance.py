"""The part `distance`: small jobs on a near and on a far machine, when one of three nodes is at another site.

Both near hosts are this network namespace, so only the packets of the far host pass through the relay.
"""

import fcntl
import os
import sqlite3
import statistics
import time
import timeit
from collections.abc import Callable
from contextlib import closing
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import moosefs
import slow
from cluster import Cluster
from comparison import rotated
from network import Host
from options import Options
from places import Keelfs, Place
from processes import Failure, new_directory, run, shell, start
from table import Table

ROUND_TRIP_MS = 80
# The node on the first host. The near mount is on the second host, and the far mount on the third.
LEADER = 1
# A figure is the median of so many repetitions. One more comes first, fills the caches, and does not count.
REPETITIONS = 5
TAR_FILES = 100
POLLS = 3
POLL_INTERVAL_S = 10
APPEND_INTERVAL_S = 0.1

TEN_FILES = "for number in {1..10}; do echo $number >$number.txt; done"
REPOSITORY = f"git init --template=; {TEN_FILES}; git add --all; git commit --message=files"


@dataclass
class Mounts:
    """One file system on each of the three hosts."""

    leader: Path
    near: Path
    far: Path


@dataclass
class Directory:
    """A new directory, through the mount that is measured, and through the mount on the leader's host."""

    here: Path
    elsewhere: Path

    def prepare(self, script: str) -> None:
        shell(f"{script}; sync .", self.elsewhere)

    def seconds_of(self, script: str) -> float:
        """Without the start of bash, which takes longer than some of the jobs."""
        timed = f"started=$EPOCHREALTIME; {{ {script}; }} >/dev/null; echo $started $EPOCHREALTIME"
        started, ended = run("bash", "-euc", timed, directory=self.here).split()
        return float(ended) - float(started)


def typical(seconds_of_one: Callable[[], float]) -> float:
    seconds_of_one()
    return statistics.median(seconds_of_one() for _ in range(REPETITIONS))


def repeat_script(setup: str, script: str, directory: Directory) -> float:
    directory.prepare(setup)
    return typical(lambda: directory.seconds_of(script))


def read_new_file(directory: Directory) -> float:
    # A new name each time, because MooseFS may answer for an old name from a stale cache.
    names = iter(range(REPETITIONS + 1))

    def write_and_read() -> float:
        name = next(names)
        directory.prepare(f"echo text >{name}; sync {name}")
        return directory.seconds_of(f"cat {name}")

    return typical(write_and_read)


def lock(directory: Directory) -> float:
    directory.prepare("touch lock")
    with open(directory.here / "lock") as file:

        def lock_and_unlock() -> None:
            fcntl.flock(file, fcntl.LOCK_EX)
            fcntl.flock(file, fcntl.LOCK_UN)

        return typical(lambda: timeit.timeit(lock_and_unlock, number=1))


def insert(journal_mode: str, directory: Directory) -> float:
    """One transaction in an open database."""
    directory.prepare(f"sqlite3 numbers.db 'PRAGMA journal_mode = {journal_mode}; CREATE TABLE numbers (value)'")
    try:
        with closing(sqlite3.connect(directory.here / "numbers.db", isolation_level=None)) as database:
            return typical(lambda: timeit.timeit(lambda: database.execute("INSERT INTO numbers VALUES (1)"), number=1))
    except sqlite3.Error as error:
        raise Failure(f"cannot insert in {directory.here}: {error}") from None


def unpack(directory: Directory) -> float:
    """Only once, because it can take minutes."""
    return directory.seconds_of('tar -xf "$SOURCE/files.tar"; sync files')


JOBS: dict[str, Callable[[Directory], float]] = {
    "`echo >>log`": partial(repeat_script, "touch log", "echo line >>log"),
    "`cat` of an unchanged file": partial(repeat_script, "echo text >file", "cat file"),
    "`cat` of a file written elsewhere": read_new_file,
    "`ls -l`": partial(repeat_script, TEN_FILES, "ls -l"),
    "`git status`": partial(repeat_script, REPOSITORY, "git status"),
    "`flock` and unlock": lock,
    "SQLite, one insert": partial(insert, "DELETE"),
    "SQLite, one insert in WAL mode": partial(insert, "WAL"),
    f"`tar x` of {TAR_FILES} files": unpack,
}
POLLED = "append while the far machine polls, 90th percentile"


def append_while_polled(mounts: Mounts, name: str) -> float:
    """Appends on the near machine, while the far machine looks at the same directory like a monitoring agent."""
    # The previous job has kept the far mount in use, and such a mount keeps its lease through a short pause.
    time.sleep(POLL_INTERVAL_S)
    log = mounts.near / name / "log"
    shell(f"mkdir {name}; touch {name}/log; sync {name}", mounts.near)
    script = f'for _ in {{1..{POLLS}}}; do df "$0"; ls "$0"; sleep {POLL_INTERVAL_S}; done >/dev/null'
    agent = start(new_directory("agent") / "agent.log", "bash", "-euc", script, mounts.far / name)
    samples = []
    while agent.poll() is None:
        started = time.perf_counter()
        with open(log, "a") as file:
            file.write("line\n")
        samples.append(time.perf_counter() - started)
        time.sleep(max(0, APPEND_INTERVAL_S - samples[-1]))
    if agent.returncode != 0:
        raise Failure(f"`df` or `ls` failed in {mounts.far / name}")
    return statistics.quantiles(samples, n=10)[-1]


def create_hosts() -> list[Host]:
    """The leader's host, the other near host, and the far host."""
    slow.start_relay(1000 * ROUND_TRIP_MS, ["near", "distant"])
    near = Host(slow.address(1))
    slow.connect(near, "near")
    return [near, near, slow.new_host(2, "distant")]


def create_archive() -> Path:
    source = new_directory("source")
    (source / "files").mkdir()
    for number in range(TAR_FILES):
        (source / "files" / f"{number}.txt").write_text("text" * 1024)
    run("tar", "-cf", "files.tar", "files", directory=source)
    return source


def mount_all(places: list[Place], hosts: list[Host]) -> tuple[dict[str, Mounts], list[Cluster]]:
    mounts = {}
    clusters = []
    for place in places:
        if isinstance(place, Keelfs):
            cluster = Cluster(place.program, hosts)
            cluster.command("member", "lead", LEADER)
            clusters.append(cluster)
            points = [cluster.mount_beside(node, place.writes_behind) for node in cluster.hosts]
        else:
            points = moosefs.mount_on(hosts, clients=hosts)
        mounts[place.title] = Mounts(*points)
    return mounts, clusters


def measure_side(table: Table, side: str, file_systems: dict[str, Mounts], run_number: int) -> None:
    for number, (row, job) in enumerate(JOBS.items()):
        name = f"{side}-{run_number}-{number}"
        for title in rotated(list(file_systems), run_number):
            mounts = file_systems[title]
            point = mounts.near if side == "near" else mounts.far
            shell(f"mkdir {name}; sync {name}", mounts.leader)
            # A job must not pay for the unwritten data of the previous one.
            os.sync()
            table.add(row, f"{side}: {title}", 1000 * job(Directory(point / name, mounts.leader / name)))


def measure(options: Options) -> None:
    os.environ["SOURCE"] = str(create_archive())
    hosts = create_hosts()
    round_trip_ms = slow.median_round_trip_us(hosts[-1]) / 1000
    if round_trip_ms < ROUND_TRIP_MS:
        raise Failure(f"the far host is too near: a round trip took {round_trip_ms:.1f} ms")
    file_systems, clusters = mount_all(options.places, hosts)
    table = Table("Distance", "job, ms")
    for run_number in range(options.runs):
        for side in ("near", "far"):
            measure_side(table, side, file_systems, run_number)
        for title, mounts in file_systems.items():
            table.add(POLLED, f"near: {title}", 1000 * append_while_polled(mounts, f"polled-{run_number}"))
        if any(cluster.with_role("leader") != LEADER for cluster in clusters):
            raise Failure("another node has become the leader during the run; measure on an idle machine")
    table.show()
    print(f"* A round trip to the far host took {round_trip_ms:.1f} ms.\n", flush=True)
