"""Runs one part of scripts/measure, which explains the options.

Without a part, it checks the options, and prints the parts of the jobs.
"""

import argparse
import os
import sys
from collections.abc import Callable, Collection
from pathlib import Path

import calls
import cas
import change
import commands
import distance
import large
import machine
import memory
import places
import programs
import rest
import services
import witness
from options import Options
from processes import Failure, show_logs

PARTS: dict[str, Callable[[Options], None]] = {
    "machine": machine.measure,
    "programs": programs.measure,
    "services": services.measure,
    "calls": calls.measure,
    "change": change.measure,
    "large": large.measure,
    "memory": memory.measure,
    "cas": cas.measure,
    "rest": rest.measure,
    "witness": witness.measure,
    "distance": distance.measure,
    "commands": commands.measure,
}
JOBS: dict[str, Collection[str]] = {"programs": programs.JOBS, "services": services.JOBS}
# These columns take long, and docs/performance.md does not have them.
PLACES_ON_REQUEST = {"programs": ("slow-write-behind", "slow-moosefs"), "services": ("default", "glusterfs")}


def choose(kind: str, names: str, known: Collection[str]) -> list[str]:
    """These comma-separated names, in the order of `known`. No name means all."""
    chosen = names.split(",") if names else known
    for name in chosen:
        if name not in known:
            sys.exit(f"measure: unknown {kind} {name}; choose from {', '.join(known)}")
    return [name for name in known if name in chosen]


def parse_options() -> Options:
    parser = argparse.ArgumentParser()
    for name in ("--program", "--against", "--jobs", "--places", "--unpacked"):
        parser.add_argument(name, required=True)
    parser.add_argument("--runs", type=int, required=True)
    parser.add_argument("part", nargs="?", choices=PARTS)
    arguments = parser.parse_args()
    chosen_jobs = choose("job", arguments.jobs, [*programs.JOBS, *services.JOBS])
    known_places = places.known(arguments.program, arguments.against)
    chosen_places = choose("place", arguments.places, known_places)
    if not arguments.places:
        left_out = PLACES_ON_REQUEST.get(arguments.part, ())
        chosen_places = [name for name in chosen_places if name.removeprefix("against-") not in left_out]
    return Options(
        part=arguments.part,
        program=arguments.program,
        against=arguments.against,
        runs=arguments.runs,
        jobs={part: [name for name in names if name in chosen_jobs] for part, names in JOBS.items()},
        places=[known_places[name] for name in chosen_places],
        unpacked=Path(arguments.unpacked),
    )


def main() -> None:
    options = parse_options()
    if not options.part:
        print(*(part for part, jobs in options.jobs.items() if jobs))
        return
    options.places = [place for place in options.places if places.is_in_part(place, options.part)]
    if not options.places or options.jobs.get(options.part) == []:
        print(f"measure: the part {options.part} has none of these places or jobs", file=sys.stderr)
        return
    if os.getpid() != 1:
        sys.exit("measure: the parts need their own namespaces; run scripts/measure")
    # These would point the programs to the caller's cluster or repository.
    for name in list(os.environ):
        if name.startswith(("KEELFS_", "GIT_")):
            del os.environ[name]
    os.environ["LC_ALL"] = "C"
    os.environ.update(GIT_CONFIG_GLOBAL="/dev/null", GIT_CONFIG_SYSTEM="/dev/null")
    os.environ.update(GIT_AUTHOR_NAME="measure", GIT_COMMITTER_NAME="measure", EMAIL="measure@example.org")
    os.chdir(os.environ["TMPDIR"])
    try:
        PARTS[options.part](options)
    except (Failure, OSError) as failure:
        show_logs()
        sys.exit(f"measure: {failure}")


main()
