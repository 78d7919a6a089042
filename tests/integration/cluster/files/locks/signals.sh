# This mount cannot see its callers.
# needs: root mounts python3
keelfs init --data data --address "$NODE2"
served node --data data
node=$!
mkdir blind
mounts+=("$PWD/blind")
unshare --pid --fork --kill-child keelfs mount "$NODE2" blind &
pids+=($!)
soon mountpoint -q blind

python3 - "$node" <<'END'
import ctypes, errno, fcntl, os, signal, subprocess, sys
libc = ctypes.CDLL(None, use_errno=True)
holder, waiter = (os.open("blind/lock", os.O_RDWR | os.O_CREAT) for _ in range(2))
fcntl.flock(holder, fcntl.LOCK_EX)
signal.signal(signal.SIGALRM, lambda *_: None)
signal.setitimer(signal.ITIMER_REAL, 0.3, 0.3)
assert libc.flock(waiter, fcntl.LOCK_EX) == -1 and ctypes.get_errno() == errno.EINTR

def stall():
    os.kill(int(sys.argv[1]), signal.SIGSTOP)
    subprocess.Popen(["sh", "-c", 'sleep 3; kill -CONT "$0"', sys.argv[1]])

# Other calls outlast signals, and so does a request that nobody blocks.
stall()
assert libc.mkdir(b"blind/made", 0o755) == 0
free = os.open("blind/free", os.O_RDWR | os.O_CREAT)
stall()
assert libc.flock(free, fcntl.LOCK_EX) == 0
signal.setitimer(signal.ITIMER_REAL, 0)
END
