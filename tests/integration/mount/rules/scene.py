"""What the scenes share. A script takes the arguments PROGRAM ADDRESS OTHER_MOUNT [SCENE…].

A check of a time only demands that something does not happen too early, so a slow machine cannot fail it.
"""

import ctypes
import os
import signal
import subprocess
import sys
import time
from contextlib import contextmanager
from pathlib import Path

from kernel import PATIENCE, ROOT, STRANGER, Kernel

LIBC = ctypes.CDLL(None)
# As in src/fuse/kernel_cache/times.rs.
PROCESS_TIME, SETTLE_TIME, LATE_TIME = 0.02, 0.25, 1
LONGER_THAN_A_LEASE = 0.5


def until(attempt):
    """Returns when the first attempt with a true result has begun, and that result."""
    end = time.monotonic() + PATIENCE
    while (begun := time.monotonic()) < end:
        if result := attempt():
            return begun, result
        time.sleep(0.005)
    raise TimeoutError


def has_passed(seconds, since):
    return time.monotonic() >= since + seconds


def count_sleeps(pid):
    """Returns None while the thread sleeps."""
    status = dict(line.split(":", 1) for line in Path(f"/proc/{pid}/status").read_text().splitlines())
    return int(status["voluntary_ctxt_switches"]) if "running" in status["State"] else None


class Scene:
    """A new directory and a new mount, whose nodes `top` and `file` are `there` and `path` on the other mount."""

    def __init__(self, name):
        program, address, other = sys.argv[1:4]
        self.there = Path(other, name)
        self.path = self.there / "file"
        self.directory = self.there / "directory"
        self.directory.mkdir(parents=True)
        for file in ("file", "control"):
            (self.there / file).write_text("text")
            (self.there / file).chmod(0o666)
        self.threads = []
        self.sleeps_before_stall = {}
        self.kernel = Kernel(program, address)
        self.top = self.kernel.lookup(ROOT, name).node
        self.file = self.kernel.lookup(self.top, "file").node
        # The first change of a mount takes longer than the kernel may cache anything.
        self.kernel.set_access_time(ROOT)

    def thread(self, *, is_stalled=False):
        """Starts a process of another user, which sleeps.

        With `is_stalled`, one of its two threads computes. For LATE_TIME, the mount takes that thread for stalled.
        """
        ready, tell = os.pipe()
        if (pid := os.fork()) == 0:
            signal.alarm(PATIENCE)
            os.setuid(STRANGER)
            if is_stalled:
                # A thread of Python would make the first thread sleep, by taking the interpreter's lock.
                LIBC.pthread_create(ctypes.byref(ctypes.c_ulong()), None, LIBC.pause, None)
            os.write(tell, b".")
            while is_stalled:
                pass
            signal.pause()
        self.threads.append(pid)
        os.read(ready, 1)
        if is_stalled:
            self.sleeps_before_stall[pid] = count_sleeps(pid)
        return pid

    def has_stalled_thread_slept(self):
        """Even a thread that computes sleeps while the kernel migrates its pages. That is a proof of progress."""
        return any(before is None or count_sleeps(pid) != before for pid, before in self.sleeps_before_stall.items())

    def has_stall_ended(self, since):
        return has_passed(LATE_TIME, since) or self.has_stalled_thread_slept()

    def expect_wait(self, request, stalled_since):
        """The reply must wait for the stalled thread."""
        is_early = self.kernel.is_answered(request, 0.2) and not self.has_stall_ended(stalled_since)
        self.end_threads()
        self.kernel.reply(request)
        assert not is_early, "the reply has not waited"

    def expect_uncached(self, name, cache_time):
        """`cache_time` of this name stays 0, while that of an ordinary file does not."""
        self.kernel.getattr(self.kernel.lookup(self.top, "control").node)
        for _ in range(5):
            until(lambda: cache_time("control"))
            assert cache_time(name) == 0

    def set_acl(self, *words):
        subprocess.run(["setfacl", *words, self.path], check=True)

    @contextmanager
    def losing_the_lease(self):
        self.kernel.mount.send_signal(signal.SIGSTOP)
        time.sleep(LONGER_THAN_A_LEASE)
        yield
        self.kernel.mount.send_signal(signal.SIGCONT)

    def end_threads(self):
        for pid in self.threads:
            os.kill(pid, signal.SIGKILL)
            os.waitpid(pid, 0)
        self.threads.clear()
        self.sleeps_before_stall.clear()


def play(function):
    """Runs the scene at once, unless the arguments name others."""
    if sys.argv[4:] and function.__name__ not in sys.argv[4:]:
        return
    scene = Scene(function.__name__)
    try:
        function(scene, scene.kernel)
    finally:
        scene.end_threads()
        scene.kernel.mount.kill()
        scene.kernel.mount.wait()
