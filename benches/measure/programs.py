"""The part `programs`: how long ordinary programs take.

A job runs in all places before the next one, so that a row meets the same speed of the machine. A run has a new
directory in each place, and its jobs share one tree there.
"""

import os
from dataclasses import dataclass

import comparison
import tree
from options import Options
from processes import seconds_of, shell
from table import Table


@dataclass
class Job:
    title: str
    # For bash. $SOURCE is the directory of tree.create.
    script: str
    # Runs before the script, and is not timed.
    setup: str = "true"


UNPACK = 'tar -xf "$SOURCE/tree.tar"; sync tree'
HAVE_TREE = f"if [ ! -e tree ]; then {UNPACK}; fi"
CREATE = "CREATE TABLE numbers (value)"
INSERT = "printf 'INSERT INTO numbers VALUES (%d);\\n' {1..200} | sqlite3 -bail"
STAT = """mapfile -t paths <"$SOURCE/paths"
for _ in {1..5}; do
    stat --format=%s "${paths[@]/#/$PWD/}"
done"""
COMMIT = """cd project
for number in {1..20}; do
    echo $number >$number.txt
    git add $number.txt
    git commit --quiet --message=$number
done"""
DELIVER = """python3 -c '
from mailbox import Maildir
inbox = Maildir("inbox")
for number in range(200):
    inbox.add(f"Subject: {number}\\n\\ntext")
'"""

JOBS = {
    "tar": Job("`tar x`", UNPACK),
    "grep": Job("`grep -r`", 'grep -rc wanted "$PWD/tree"', HAVE_TREE),
    "ls": Job("`ls -lR`", 'ls -lR "$PWD/tree"', HAVE_TREE),
    "stat": Job("5,000 times `stat` by path", STAT, HAVE_TREE),
    "cp": Job("`cp -a` within the mount", "cp -a tree copied; sync copied", HAVE_TREE),
    "chown": Job("`chown -R`", "chown -R 1:1 tree; sync tree", HAVE_TREE),
    "links": Job("`cp -al`, then `rm -r`", "cp -al tree links; rm -r links; sync .", HAVE_TREE),
    "rm": Job("`rm -r`", "rm -r tree; sync .", HAVE_TREE),
    "rsync": Job("`rsync -a`", 'rsync -a "$SOURCE/tree/" mirror; sync mirror'),
    "clone": Job("`git clone`", 'git clone --quiet --no-hardlinks "$SOURCE/tree.git" cloned; sync cloned'),
    "commit": Job("20 times `git commit`", COMMIT, "git init project"),
    "sqlite": Job("SQLite, 200 inserts", f"{INSERT} -cmd '{CREATE}' rollback.db"),
    "wal": Job("SQLite, 200 inserts in WAL mode", f"{INSERT} -cmd 'PRAGMA journal_mode = WAL; {CREATE}' wal.db"),
    "queries": Job(
        "SQLite, 500 queries",
        "printf 'SELECT %d, count(*) FROM numbers;\\n' {1..500} | sqlite3 -bail queries.db",
        f"sqlite3 queries.db '{CREATE}'",
    ),
    "maildir": Job("200 mails into a maildir", DELIVER),
    "log": Job("1,000 times `echo >>log`", "for number in {1..1000}; do echo step $number >>log; done; sync log"),
    "dd-4k": Job("`dd`, 10 MB in blocks of 4 KiB", "dd if=/dev/zero of=pages bs=4K count=2500 conv=fsync"),
    "dd-1m": Job("`dd`, 128 MiB in blocks of 1 MiB", "dd if=/dev/zero of=blocks bs=1M count=128 conv=fsync"),
}


def measure(options: Options) -> None:
    os.environ["SOURCE"] = str(tree.create())
    points = {place.title: place.mount() for place in options.places}
    delays = comparison.verify_delays(options.places, points)
    table = Table("Ordinary programs", "job, s")
    for run in range(options.runs):
        directories = {title: point / f"run-{run}" for title, point in points.items()}
        for directory in directories.values():
            directory.mkdir()
        for name in options.jobs["programs"]:
            job = JOBS[name]
            for title in comparison.rotated(list(directories), run):
                directory = directories[title]
                shell(job.setup, directory)
                table.add(job.title, title, seconds_of(job.script, directory))
    comparison.show(table, options.places, delays)
