"""Runs one part of scripts/measure, which explains the options. Without a part, it checks them, and prints the parts of the jobs."""

import argparse
import os
import sys

import calls
import large
import machine
import memory
import places
import programs
import services
import witness
from processes import Failure, show_logs

PARTS = {"machine": machine, "programs": programs, "services": services, "calls": calls, "large": large, "memory": memory, "witness": witness}
JOBS = {"programs": programs.JOBS, "services": services.JOBS}


def choose(kind, names, known):
    """The values of these comma-separated names, in the order of `known`. No name means all."""
    chosen = names.split(",") if names else known
    for name in chosen:
        if name not in known:
            sys.exit(f"measure: unknown {kind} {name}; choose from {', '.join(known)}")
    return [value for name, value in known.items() if name in chosen]


def parse_options():
    parser = argparse.ArgumentParser()
    for name in ("--program", "--against", "--jobs", "--places", "--unpacked"):
        parser.add_argument(name, required=True)
    parser.add_argument("--runs", type=int, required=True)
    parser.add_argument("part", nargs="?", choices=PARTS)
    options = parser.parse_args()
    chosen = choose("job", options.jobs, programs.JOBS | services.JOBS)
    options.jobs = {part: [job for job in jobs.values() if job in chosen] for part, jobs in JOBS.items()}
    options.places = choose("place", options.places, places.known(options.program, options.against))
    return options


def main():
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
        PARTS[options.part].measure(options)
    except (Failure, OSError) as failure:
        show_logs()
        sys.exit(f"measure: {failure}")


main()
