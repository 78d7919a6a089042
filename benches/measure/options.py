"""What the command line selects. scripts/measure explains the options."""

from dataclasses import dataclass
from pathlib import Path

from places import Place


@dataclass
class Options:
    part: str | None
    program: str
    # Empty if there is no other program.
    against: str
    runs: int
    # The names of the chosen jobs, for each part that has jobs.
    jobs: dict[str, list[str]]
    places: list[Place]
    # The directory with the unpacked packages of the servers.
    unpacked: Path
