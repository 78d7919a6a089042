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


poll("whole", fcntl.flock)
poll("records", fcntl.lockf)
poll("claimed-shm", fcntl.lockf)
