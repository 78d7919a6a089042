"""The kernel's side of the FUSE protocol, as far as the scenes need it. The layouts are those of linux/fuse.h."""

import os
import select
import socket
import struct
import subprocess
import time
from dataclasses import dataclass
from pathlib import Path

SOURCES = Path(__file__).parent
PATIENCE = 120
STRANGER = 1234
# Only a user other than root calls fusermount3. With the capability, that user reaches the files of the test.
CAPABILITY = ["--inh-caps=+dac_override", "--ambient-caps=+dac_override", "--securebits=+no_setuid_fixup"]
AS_STRANGER = ["setpriv", f"--reuid={STRANGER}", *CAPABILITY]
ROOT = 1
# No thread has this id, so /proc does not show its system call.
HIDDEN_THREAD = 1 << 23
LOOKUP, GETATTR, SETATTR, RMDIR, RENAME = 1, 3, 4, 11, 12
OPEN, READ, WRITE, GETXATTR, LISTXATTR, INIT = 14, 15, 16, 22, 23, 26
FALLOCATE = 43
NOTIFY_INVAL_INODE, NOTIFY_STORE = 2, 4
FATTR_SIZE, FATTR_ATIME, FATTR_FH = 1 << 3, 1 << 4, 1 << 6
FOPEN_DIRECT_IO = 1 << 0
LOCKS_AND_ACLS = 1 << 1 | 1 << 10 | 1 << 20


@dataclass
class Entry:
    """The reply to a lookup, with the seconds for which the kernel may cache its two parts."""

    node: int
    name_time: float
    attribute_time: float


def names(*words):
    return b"".join(word.encode() + b"\0" for word in words)


class Kernel:
    """Starts a mount. Each request names its calling thread; by default, that is the script's own."""

    def __init__(self, program, address):
        library = Path("socket.so").absolute()
        if not library.exists():
            subprocess.run(["cc", "-shared", "-fPIC", "-o", library, SOURCES / "socket.c"], check=True)
        Path("scripted").mkdir(exist_ok=True)
        self.socket, device = socket.socketpair(type=socket.SOCK_SEQPACKET)
        variables = {
            "PATH": f"{SOURCES}:{os.environ['PATH']}",
            "LD_PRELOAD": library,
            "SCRIPT_SOCKET": str(device.fileno()),
        }
        command = [*AS_STRANGER, program, "mount", address, "scripted", "--tls", "keys"]
        with device:
            self.mount = subprocess.Popen(command, env=os.environ | variables, pass_fds=[device.fileno()])
        self.last_request = 0
        self.replies = {}
        self.notifications = {}
        self.call(INIT, 0, struct.pack("4I48x", 7, 38, 1 << 17, LOCKS_AND_ACLS))

    def send(self, opcode, node, body, thread=None, user=0):
        self.last_request += 2
        header = struct.pack(
            "2I2Q4I", 40 + len(body), opcode, self.last_request, node, user, user, thread or os.getpid(), 0
        )
        self.socket.send(header + body)
        return self.last_request

    def receive(self, seconds):
        """Returns whether a message has come."""
        if not select.select([self.socket], [], [], max(seconds, 0))[0]:
            return False
        message = self.socket.recv(1 << 16)
        _, code, request = struct.unpack_from("IiQ", message)
        if request:
            self.replies[request] = (-code, message[16:])
        elif code in (NOTIFY_INVAL_INODE, NOTIFY_STORE):
            node, offset, length = struct.unpack_from("QqI", message, 16)
            dropped = "drop attributes" if offset < 0 else "drop pages"
            self.notifications.setdefault(node, []).append(
                f"extend to {offset + length}" if code == NOTIFY_STORE else dropped
            )
        return True

    def is_answered(self, request, seconds):
        end = time.monotonic() + seconds
        while request not in self.replies and self.receive(end - time.monotonic()):
            pass
        return request in self.replies

    def reply(self, request):
        assert self.is_answered(request, PATIENCE), "no reply"
        error, body = self.replies.pop(request)
        if error:
            raise OSError(error, os.strerror(error))
        return body

    def call(self, *request):
        return self.reply(self.send(*request))

    def take_notifications(self, node):
        while self.receive(0):
            pass
        return self.notifications.pop(node, [])

    def lookup(self, parent, name, thread=None):
        try:
            node, name_ns, attribute_ns = struct.unpack_from("Q24x2I", self.call(LOOKUP, parent, names(name), thread))
        except FileNotFoundError:
            return Entry(0, 0, 0)
        return Entry(node, name_ns / 1e9, attribute_ns / 1e9)

    def send_getattr(self, node, thread=None):
        return self.send(GETATTR, node, bytes(16), thread)

    def getattr(self, node, thread=None):
        """Returns for how many seconds the kernel may cache the attributes."""
        return struct.unpack_from("8xI", self.reply(self.send_getattr(node, thread)))[0] / 1e9

    def set_access_time(self, node, thread=None):
        self.call(SETATTR, node, struct.pack("I84x", FATTR_ATIME), thread)

    def send_truncate(self, node, size, thread=None, handle=0):
        fields = FATTR_SIZE | (FATTR_FH if handle else 0)
        return self.send(SETATTR, node, struct.pack("I4x2Q64x", fields, handle, size), thread)

    def send_fallocate(self, node, handle, size, thread=None):
        return self.send(FALLOCATE, node, struct.pack("3Q8x", handle, 0, size), thread)

    def open(self, node, thread=None, user=0):
        return struct.unpack_from("Q", self.call(OPEN, node, struct.pack("I4x", os.O_RDWR), thread, user))[0]

    def opens_for_direct_io(self, node, flags):
        return struct.unpack_from("8xI", self.call(OPEN, node, struct.pack("I4x", flags)))[0] & FOPEN_DIRECT_IO != 0

    def read_page(self, node, handle, thread=None):
        self.call(READ, node, struct.pack("2QI20x", handle, 0, 4096), thread)

    def write(self, node, handle, offset=0, thread=None):
        self.call(WRITE, node, struct.pack("2QI20x", handle, offset, 1) + b"x", thread)

    def read_acl(self, node):
        self.call(GETXATTR, node, struct.pack("I4x", 4096) + names("system.posix_acl_access"))

    def list_xattrs(self, node):
        self.call(LISTXATTR, node, struct.pack("I4x", 4096))

    def rename(self, parent, old, new):
        self.call(RENAME, parent, struct.pack("Q", parent) + names(old, new))
