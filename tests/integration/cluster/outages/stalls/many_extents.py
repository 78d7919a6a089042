"""many_extents.py FILE: writes "x" and "y" separately, and copies them until the file has 512 KiB."""

import os
import sys

FINAL_SIZE = 512 << 10

file = os.open(sys.argv[1], os.O_RDWR | os.O_CREAT)
os.write(file, b"x")
os.write(file, b"y")
size = 2
while size < FINAL_SIZE:
    # A call copies a limited number of extents. After a defragmentation, it may end at any byte.
    source = size % 2
    length = min(size - source, FINAL_SIZE - size)
    size += os.copy_file_range(file, file, length, source, size)
