"""Overwrites random pages of a file on the mount, and of a local copy, until the file `stop` exists."""

import os
import random

files = [os.open(path, os.O_CREAT | os.O_WRONLY) for path in ["behind/database", "expected"]]
while not os.path.exists("stop"):
    page = os.urandom(4096)
    offset = 4096 * random.randrange(512)
    for file in files:
        os.pwrite(file, page, offset)
