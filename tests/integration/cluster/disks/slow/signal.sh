# A signal arrives while the upgrade of a lock is being granted. The call must report what has happened.
# needs: python3
for node in 1 2 3; do
    delay_syncs $node 1s
done
python3 - <<'END'
import ctypes, fcntl, os, signal, struct, threading, time
libc = ctypes.CDLL(None)
waiter, holder = (os.open(f"{mount}/logs/log", os.O_RDWR) for mount in ("mnt1", "mnt2"))
for file in waiter, holder:
    fcntl.lockf(file, fcntl.LOCK_SH)

def release():
    while b"waiting" not in os.getxattr(holder, "keelfs.locks"):
        time.sleep(0.1)
    signal.setitimer(signal.ITIMER_REAL, 0.3)
    fcntl.lockf(holder, fcntl.LOCK_UN)

signal.signal(signal.SIGALRM, lambda *_: None)
releasing = threading.Thread(target=release)
releasing.start()
exclusive = struct.pack("hhqqi4x", fcntl.F_WRLCK, 0, 0, 0, 0)
is_granted = libc.fcntl(waiter, fcntl.F_SETLKW, exclusive) == 0
releasing.join()
held = struct.unpack_from("h", fcntl.fcntl(holder, fcntl.F_GETLK, exclusive))[0]
assert held == (fcntl.F_WRLCK if is_granted else fcntl.F_RDLCK)
END
