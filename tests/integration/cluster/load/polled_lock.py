"""See polled-lock.sh."""

import fcntl
from collections.abc import Callable

Lock = Callable[[int, int], object]


def is_granted(lock: Lock, file: int) -> bool:
    try:
        lock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        return False
    return True


def poll(name: str, lock: Lock) -> None:
    with open(f"mnt1/{name}", "a") as holder, open(f"standby/{name}", "a") as standby:
        assert is_granted(lock, holder.fileno())
        assert not any(is_granted(lock, standby.fileno()) for _ in range(100))
        lock(holder.fileno(), fcntl.LOCK_UN)
        # A mount gives up its claim in the background.
        if name.endswith("-shm"):
            lock(standby.fileno(), fcntl.LOCK_EX)
        assert is_granted(lock, standby.fileno())


def compete() -> None:
    """A lock that has changed hands may be free for only a moment, in which only a command can get it."""
    poll("busy", fcntl.flock)
    with open("mnt1/busy", "a") as holder, open("standby/busy", "a") as rival:
        fcntl.flock(holder, fcntl.LOCK_EX)
        assert not any(is_granted(fcntl.flock, rival.fileno()) for _ in range(100))


poll("whole", fcntl.flock)
poll("records", fcntl.lockf)
poll("claimed-shm", fcntl.lockf)
compete()
