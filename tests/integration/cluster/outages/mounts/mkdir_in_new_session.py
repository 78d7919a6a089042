"""Creates a directory from a child that has begun a new process session without exec. Fails if the child fails."""

import os
import sys

if os.fork() == 0:
    os.setsid()
    os.mkdir("away/new")
else:
    _, status = os.wait()
    sys.exit(0 if status == 0 else 1)
