"""FILE COPY PAIRS: writes an even page of two equal files of 1 MiB, and compares an odd page.

Then it compares all even pages.
"""

import os
import random
import sys

PAGE = 8192
PAGES = 128

file = os.open(sys.argv[1], os.O_RDWR)
copy = os.open(sys.argv[2], os.O_RDWR)
generator = random.Random(sys.argv[1])


def compare(page: int) -> None:
    assert os.pread(file, PAGE, page * PAGE) == os.pread(copy, PAGE, page * PAGE), page


for _ in range(int(sys.argv[3])):
    data = generator.randbytes(PAGE)
    offset = generator.randrange(0, PAGES, 2) * PAGE
    os.pwrite(file, data, offset)
    os.pwrite(copy, data, offset)
    compare(generator.randrange(1, PAGES, 2))
for even in range(0, PAGES, 2):
    compare(even)
