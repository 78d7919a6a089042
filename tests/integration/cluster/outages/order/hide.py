"""hide.py FILE: keeps the file in use in a message to itself, where /proc does not show it."""

import os
import signal
import socket
import sys

sender, receiver = socket.socketpair()
descriptor = os.open(sys.argv[1], os.O_RDONLY)
socket.send_fds(sender, [b"file"], [descriptor])
os.close(descriptor)
open("hidden", "w").close()
signal.pause()
