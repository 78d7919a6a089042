"""The part `commands`: each command that works on the tree, at a usual size and at ten times that.

A command whose time grows faster than its input stands out.
"""

import os
import random
from pathlib import Path

from cluster import Cluster
from options import Options
from processes import new_directory, run, seconds_of
from table import Table

# The usual size: so many files in a tree, so many in one directory, and so many KiB in a large file.
USUAL = 2000
# They run in this order, in a local directory with the `tree`. Its copy in the cluster is /t.
COMMANDS = (
    "mkdir --parents /a/b/c",
    "cp --recursive tree :/t",
    "cp --recursive :/t :/a/copy",
    "cp --recursive :/t downloaded",
    "mv /a/copy /a/moved",
    "rm --recursive /a",
    "write /t/large tree/large",
    "read /t/large",
    "cas /t/flat/new 0 tree/flat/0",
    "ls /t/flat",
    "stat /t/flat/0",
    "ttl /t/flat/new 1h",
    "ttl --recursive /t",
    "quota",
    "rm /t/flat/new",
    "lock /t/lock -- true",
    "backup /t --to full.tar",
    "snapshot create before",
    "txn --write /t/flat/0=tree/flat/1 --rm /t/flat/2",
    "txn --read /t/flat/0=read",
    "backup /t --since full.tar --to changes.tar",
    "snapshot list",
    "snapshot diff before",
    "history /t/flat/0",
    "snapshot restore before /t --missing",
    "snapshot restore before /t --replace --force",
    "snapshot restore before /t --to /restored",
    "snapshot delete before",
    "verify full.tar",
    "restore full.tar /loaded --then changes.tar",
    "restore full.tar /t --replace --force",
    "status",
    "sessions",
    "locks",
    "metrics",
    "member list",
    "check",
    "check --data",
)


def measure(options: Options) -> None:
    programs = {"": options.program, "against: ": options.against}
    table = Table("Commands", "command, ms")
    for _ in range(options.runs):
        for size in (USUAL, 10 * USUAL):
            for title, program in programs.items():
                if program:
                    run_commands(program, size, table, f"{title}size {size:,}")
    table.show()


def run_commands(program: str, size: int, table: Table, column: str) -> None:
    directory = new_directory("commands")
    create_tree(directory / "tree", size)
    cluster = Cluster(program)
    os.environ["KEELFS_NODES"] = ",".join(cluster.addresses.values())
    for command in COMMANDS:
        table.add(f"`{command}`", column, 1000 * seconds_of(f"{program} {command}", directory))
    del os.environ["KEELFS_NODES"]
    cluster.destroy()
    run("rm", "-r", directory)


def create_tree(top: Path, size: int) -> None:
    generator = random.Random(size)
    nested = [top / "nested" / str(number // 200) / str(number // 10) / str(number) for number in range(size)]
    flat = [top / "flat" / str(number) for number in range(size)]
    for path in nested + flat:
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(generator.randbytes(round(generator.expovariate(1 / 1000))))
    (top / "large").write_bytes(generator.randbytes(size << 10))
