"""See mount-memory.sh."""

import os

MIB = 1 << 20
SMALL_BYTES = 16 << 10
# So far apart that the mount fetches each range alone.
OFFSETS = [number * (MIB // 4) for number in range(1, 15_500)]
OFFSETS_IN_USE = OFFSETS[::7]


def read_ranges(file: int, offsets: list[int]) -> None:
    for offset in offsets:
        assert len(os.pread(file, SMALL_BYTES, offset)) == SMALL_BYTES


with open("reader/scattered", "rb") as scattered, open("reader/large", "rb") as large:
    read_ranges(scattered.fileno(), OFFSETS)
    while large.peek():
        read_ranges(scattered.fileno(), OFFSETS_IN_USE)
        for _ in range(50):
            large.read(MIB)
