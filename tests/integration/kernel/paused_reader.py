"""Reads the end of a growing file with long pauses in the kernel, and fails if a read has zeros.

The arguments are the number of perf_event_open, the id of the tracepoint, and the file's paths on two mounts.
"""

import ctypes
import fcntl
import mmap
import os
import struct
import sys
import threading
import time

PAUSE_SECONDS = 0.015
# The mount waits for a second. On a busy machine, a read may take longer.
PROMISED_SECONDS = 0.5
EVENTS_MAX = 900
APPENDS = 25
# From linux/perf_event.h.
PERF_EVENT_IOC_DISABLE = 0x2401
PERF_EVENT_IOC_SET_OUTPUT = 0x2405

system_call, tracepoint = map(int, sys.argv[1:3])
log = os.open(sys.argv[4], os.O_WRONLY | os.O_APPEND | os.O_CREAT)
os.write(log, b"x")
file = os.open(sys.argv[3], os.O_RDONLY)
output, pipe = os.pipe()


def read(offset):
    return os.read(output, os.sendfile(pipe, file, offset, 4096))


def open_event(leader):
    # `struct perf_event_attr`: a tracepoint, 64 bytes; its id, each time, with the stack and the counts of the group.
    attributes = struct.pack("II7Q", 2, 64, tracepoint, 1, 48, 12, 0, 0, 0)
    event = ctypes.CDLL(None).syscall(system_call, attributes, 0, -1, leader, 0)
    assert event >= 0
    return event


def pause():
    begun = time.thread_time()
    read(0)
    return time.thread_time() - begun


def grow():
    for _ in range(APPENDS):
        os.write(log, b"x" * 20)
        os.fstat(file)
        time.sleep(0.03)


# Each event records the counts of all, so the pause grows with the square of their number.
leader = open_event(-1)
ring = mmap.mmap(leader, 17 * mmap.PAGESIZE, prot=mmap.PROT_READ)
events = []
while len(events) < EVENTS_MAX and min(pause(), pause()) < PAUSE_SECONDS:
    for _ in range(50):
        events.append(open_event(leader))
        fcntl.ioctl(events[-1], PERF_EVENT_IOC_SET_OUTPUT, leader)

writer = threading.Thread(target=grow)
writer.start()
wrong = 0
while writer.is_alive():
    begun = time.monotonic()
    last = os.fstat(file).st_size - 1
    for _ in range(3):
        if 0 in read(last) and time.monotonic() - begun < PROMISED_SECONDS:
            wrong += 1

# Each close waits for the kernel's next grace period, so closing in turn would take long.
fcntl.ioctl(leader, PERF_EVENT_IOC_DISABLE)
closers = [threading.Thread(target=os.close, args=[event]) for event in events]
for closer in closers:
    closer.start()
for closer in closers:
    closer.join()
assert os.fstat(file).st_size == 1 + 20 * APPENDS
assert wrong == 0, f"{wrong} reads had zeros that the file never had"
