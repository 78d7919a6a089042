"""Runs the servers of the part `services` as an unprivileged user."""

import contextlib
import subprocess
from collections.abc import Iterator
from pathlib import Path

from processes import COMMAND_LIMIT_S, Failure, Word, new_directory, start, wait_for

NOBODY = 65534
# The user cannot reach the working directory. The caller's environment could change the settings of a server.
AS_NOBODY = (
    "setpriv",
    f"--reuid={NOBODY}",
    f"--regid={NOBODY}",
    "--clear-groups",
    "env",
    "--ignore-environment",
    "--chdir=/",
)
# For sockets and settings. scripts/measure gives each part its own /run.
RUNTIME = Path("/run/services")


def newest(pattern: str) -> Path:
    """Finds a program with a version in its path. Only an installer creates the links without the version."""
    found = list(Path("/usr").glob(pattern))
    if not found:
        raise Failure(f"cannot find /usr/{pattern}")
    return max(found, key=lambda path: (len(str(path)), path))


@contextlib.contextmanager
def running(socket: Path, program: Path, *arguments: Word) -> Iterator[None]:
    """A server runs only during its job, so that its background work does not slow down another place."""
    socket.unlink(missing_ok=True)
    log = new_directory(program.name) / "server.log"
    server = start(log, *AS_NOBODY, program, *arguments)
    wait_for(f"the socket of {program.name}", socket.exists)
    # After a failure, the log is shown, and the server ends with the namespace.
    yield
    server.terminate()
    try:
        server.wait(COMMAND_LIMIT_S)
    except subprocess.TimeoutExpired:
        raise Failure(f"{program.name} took over {COMMAND_LIMIT_S} s to stop") from None
    log.unlink()


def expect(what: str, found: int, wanted: int) -> None:
    if found != wanted:
        raise Failure(f"expected {wanted} {what}, but found {found}")
