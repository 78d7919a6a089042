"""Runs commands and servers. All their files are below the working directory, which scripts/measure removes."""

import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from typing import TypeVar

COMMAND_LIMIT_S = 300
START_LIMIT_S = 60

# A word of a command line.
Word = str | int | Path
Server = subprocess.Popen[bytes]
Result = TypeVar("Result")


class Failure(Exception):
    """Ends the measurement: a table never has a figure of a command that has failed."""


def new_directory(name: str) -> Path:
    return Path(tempfile.mkdtemp(prefix=f"{name}-", dir=Path.cwd()))


def run(*command: Word, directory: Path | None = None) -> str:
    """Returns what the command has printed."""
    words = [str(word) for word in command]
    what = f"`{' '.join(words)}` in {directory or Path.cwd()}"
    try:
        ended = subprocess.run(
            words, cwd=directory, capture_output=True, text=True, timeout=COMMAND_LIMIT_S, check=False
        )
    except subprocess.TimeoutExpired:
        raise Failure(f"{what} took over {COMMAND_LIMIT_S} s") from None
    if ended.returncode != 0:
        raise Failure(f"{what} failed with exit code {ended.returncode}: {ended.stderr or ended.stdout[-2000:]}")
    return ended.stdout


def shell(script: str, directory: Path) -> None:
    run("bash", "-euo", "pipefail", "-c", f"exec >/dev/null; {script}", directory=directory)


def seconds_of(script: str, directory: Path) -> float:
    # A job must not pay for the unwritten data of the previous one.
    os.sync()
    started = time.perf_counter()
    shell(script, directory)
    return time.perf_counter() - started


def timed(*command: Word) -> tuple[float, str]:
    """Like seconds_of, for a command whose output is needed too."""
    os.sync()
    started = time.perf_counter()
    output = run(*command)
    return time.perf_counter() - started, output


def start(log: str | Path, *command: Word) -> Server:
    """Starts a server. It ends with the namespace at the latest."""
    with open(log, "a") as output:
        return subprocess.Popen([str(word) for word in command], stdout=output, stderr=output)


def wait_for(what: str, attempt: Callable[[], Result]) -> Result:
    """Repeats the attempt until it returns a true value, and returns that."""
    end = time.monotonic() + START_LIMIT_S
    reason = ""
    while time.monotonic() < end:
        try:
            result = attempt()
            if result:
                return result
        except Failure as failure:
            reason = f": {failure}"
        time.sleep(0.2)
    raise Failure(f"waited {START_LIMIT_S} s for {what}{reason}")


def show_logs() -> None:
    for log in sorted(Path().glob("*/*.log")):
        for line in log.read_text(errors="replace").splitlines()[-3:]:
            print(f"{log}: {line}", file=sys.stderr)
