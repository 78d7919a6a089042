"""many_extents.py FILE: writes "x" and "y" separately, and doubles the file until it has 512 KiB."""

import os
import sys

file = os.open(sys.argv[1], os.O_RDWR | os.O_CREAT)
os.write(file, b"x")
os.write(file, b"y")
size = 2
while size < 512 << 10:
    size += os.copy_file_range(file, file, size, 0, size)
