"""See needless-unlock.sh."""

import fcntl
from collections.abc import Callable

Lock = Callable[[int, int], object]


def try_lock(lock: Lock, file: int) -> bool:
    try:
        lock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        lock(file, fcntl.LOCK_UN)
        return False
    return True


def poll(name: str, lock: Lock) -> None:
    path = f"mnt1/{name}"
    with open(path, "a") as holder, open(path, "a") as twin, open(f"standby/{name}", "a") as standby:
        assert try_lock(lock, holder.fileno())
        assert not any(try_lock(lock, standby.fileno()) for _ in range(20))
        # A record lock belongs to the process, which may unlock through another descriptor.
        unlocker = twin if lock is fcntl.lockf else holder
        lock(unlocker.fileno(), fcntl.LOCK_UN)
        lock(holder.fileno(), fcntl.LOCK_UN)
        assert try_lock(lock, standby.fileno())


poll("whole", fcntl.flock)
poll("records", fcntl.lockf)
