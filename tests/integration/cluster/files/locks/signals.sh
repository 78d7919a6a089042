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

# A program with a fast timer stays in the queue long enough to get its turn. The rival queues again at once.
rival = '''
import fcntl, time
file = open("blind/busy", "a")
while True:
    fcntl.flock(file, fcntl.LOCK_EX)
    time.sleep(0.03)
    fcntl.flock(file, fcntl.LOCK_UN)
'''
busy = os.open("blind/busy", os.O_RDWR | os.O_CREAT)
rivals = [subprocess.Popen([sys.executable, "-c", rival]) for _ in range(2)]
while b"waiting" not in os.getxattr(busy, "keelfs.locks"):
    pass
signal.setitimer(signal.ITIMER_REAL, 0.002, 0.002)
is_granted = any(libc.flock(busy, fcntl.LOCK_EX) == 0 for _ in range(200))
signal.setitimer(signal.ITIMER_REAL, 0.3, 0.3)
for process in rivals:
    process.kill()
assert is_granted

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
