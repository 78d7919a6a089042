"""rename(2) through io_uring, with a thread of the kernel that polls the submissions."""

import ctypes
import mmap
import os
import struct

# The same on x86-64 and ARM.
SETUP, ENTER = 425, 426
SQPOLL, RENAMEAT, AT_FDCWD = 2, 35, -100
GETEVENTS, SQ_WAKEUP = 1, 2
OFFSET_OF_SUBMISSIONS = 0x10000000
syscall = ctypes.CDLL(None, use_errno=True).syscall


class Ring:
    """It has one entry for submissions."""

    def __init__(self):
        # `struct io_uring_params`, which ends with the offsets of the fields in the two queues.
        parameters = ctypes.create_string_buffer(struct.pack("8xI4xI", SQPOLL, 1), 120)
        self.ring = syscall(SETUP, 1, parameters)
        if self.ring < 0:
            raise OSError(ctypes.get_errno(), "no io_uring")
        self.tail, self.head, self.completed, self.results = struct.unpack("44xI32xII12xI16x", parameters.raw)
        self.queues = mmap.mmap(self.ring, mmap.PAGESIZE)
        self.submission = mmap.mmap(self.ring, 64, offset=OFFSET_OF_SUBMISSIONS)
        self.count = 0

    def rename(self, source, target):
        paths = [ctypes.create_string_buffer(os.fsencode(path)) for path in (source, target)]
        old, new = map(ctypes.addressof, paths)
        self.submission[:] = struct.pack("B3xiQQi36x", RENAMEAT, AT_FDCWD, new, old, AT_FDCWD)
        result = self.results + 16 * (self.count % 2)
        self.count += 1
        struct.pack_into("I", self.queues, self.tail, self.count)
        while struct.unpack_from("I", self.queues, self.completed)[0] != self.count:
            syscall(ENTER, self.ring, 1, 1, GETEVENTS | SQ_WAKEUP, None, 0)
        error = -struct.unpack_from("8xi", self.queues, result)[0]
        struct.pack_into("I", self.queues, self.head, self.count)
        if error:
            raise OSError(error, os.strerror(error))
