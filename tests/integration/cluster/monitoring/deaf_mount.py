"""deaf_mount.py SOURCE DIRECTORY COMMAND…: runs the command beside a mount that reads requests, and never replies."""

import ctypes
import os
import struct
import subprocess
import sys
import threading

REQUEST_BYTES = 1 << 21
PROTOCOL = (7, 22)
PATIENCE_SECONDS = 300

source, directory, *command = sys.argv[1:]
device = os.open("/dev/fuse", os.O_RDWR)
options = f"fd={device},rootmode=40000,user_id=0,group_id=0"
assert ctypes.CDLL(None).mount(source.encode(), directory.encode(), b"fuse.keelfs", 0, options.encode()) == 0

# Only the first request, FUSE_INIT, gets a reply.
_, _, unique = struct.unpack_from("IIQ", os.read(device, REQUEST_BYTES))
body = struct.pack("IIIIHHI", *PROTOCOL, 0, 0, 0, 0, 4096)
os.write(device, struct.pack("IiQ", 16 + len(body), 0, unique) + body)


def read_requests() -> None:
    while os.read(device, REQUEST_BYTES):
        pass


threading.Thread(target=read_requests, daemon=True).start()
try:
    os._exit(subprocess.Popen(command).wait(PATIENCE_SECONDS))
finally:
    os._exit(1)
