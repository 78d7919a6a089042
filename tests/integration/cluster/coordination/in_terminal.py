"""in_terminal.py COMMAND…: runs the command in a new terminal, types standard input there, and prints its output."""

import pty
import sys

pty.spawn(sys.argv[1:])
