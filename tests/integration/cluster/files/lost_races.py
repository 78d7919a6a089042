"""The scenes of lost_races.rs. The argument names one of them."""

import ctypes
import errno
import mmap
import os
import platform
import shutil
import struct
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

HERE, THERE = Path("mnt1"), Path("mnt2")
PATIENCE = 120
ROUNDS = 150


def error_of(call, *arguments):
    try:
        call(*arguments)
    except OSError as error:
        return error.errno
    return None


def race(source, target):
    start = threading.Barrier(2)

    def claim(mount):
        start.wait()
        return error_of(os.rename, mount / source, mount / target)

    with ThreadPoolExecutor(2) as pool:
        errors = set(pool.map(claim, [HERE, THERE]))
    assert errors == {None, errno.ENOENT}, (source, target, errors)


def renames():
    (HERE / "queue").mkdir()
    (HERE / "work").mkdir()
    for job in range(ROUNDS):
        (HERE / f"queue/{job}").touch()
        race(f"queue/{job}", f"work/{job}")
        # Both kernels know a file at the target.
        (HERE / "queue/next").touch()
        (THERE / f"work/{job}").stat()
        race("queue/next", f"work/{job}")
        (HERE / "queue/link").hardlink_to(HERE / f"work/{job}")
        race("queue/link", f"work/link-{job}")
        (HERE / "queue/directory").mkdir()
        race("queue/directory", f"queue/directory-{job}")

    # Two hard links still make a rename without an effect.
    (HERE / "work/0").rename(HERE / "work/link-0")
    assert (HERE / "work/0").exists()

    # Source and target have both just had other names, which the kernel has cached. That is no race.
    for job in range(5):
        for name in "ac":
            (HERE / f"{name}{job}").touch()
        for _ in range(100):
            for name in "ac":
                (HERE / f"{name}{job}").stat()
            time.sleep(0.002)
        (THERE / f"a{job}").rename(THERE / f"b{job}")
        (THERE / f"c{job}").rename(THERE / f"d{job}")
        (HERE / f"b{job}").rename(HERE / f"d{job}")

    # The source of this rename has just had another name, so the rename starts again. It has no path to resolve.
    os.chdir(HERE / "queue")
    for job in range(ROUNDS):
        Path("old").touch()
        Path("old").stat()
        Path(f"../../{THERE}/queue/old").rename(f"../../{THERE}/queue/new")
        Path("new").rename(f"mine-{job}")


def refused_moves():
    new, config = HERE / "new", HERE / "config"

    def prepare(version):
        new.write_text("mine")
        os.setxattr(new, "keelfs.replace-if", version)
        assert new.read_text() == "mine"

    config.write_text("first")
    outdated = os.getxattr(config, "keelfs.version")
    (THERE / "config").write_text("theirs")
    for version, target in [(outdated, config), (b"0", config), (outdated, HERE / "deleted")]:
        prepare(version)
        assert error_of(shutil.move, new, target) == errno.EBUSY
        assert config.read_text() == "theirs"
        assert not (HERE / "deleted").exists()

    os.removexattr(THERE / "new", "keelfs.replace-if")
    assert new.read_text() == "mine"
    prepare(os.getxattr(config, "keelfs.version"))
    shutil.move(new, config)
    assert config.read_text() == "mine"


def write_asynchronously(file, data, offset):
    """Returns the error number of a write with Linux's own asynchronous IO."""
    setup, submit, get_events = {"x86_64": (206, 209, 208), "aarch64": (0, 2, 4)}[platform.machine()]
    call, context, one = ctypes.CDLL(None).syscall, ctypes.c_ulong(0), ctypes.c_long(1)
    address = ctypes.addressof(ctypes.c_char.from_buffer(data))
    # `struct iocb` with IOCB_CMD_PWRITE, and `struct io_event`.
    request = ctypes.create_string_buffer(struct.pack("16xH2xI3Q16x", 1, file, address, len(data), offset))
    event = ctypes.create_string_buffer(32)
    assert call(setup, 1, ctypes.byref(context)) == 0
    assert call(submit, context, one, ctypes.byref(ctypes.c_void_p(ctypes.addressof(request)))) == 1
    assert call(get_events, context, one, one, event, None) == 1
    return -struct.unpack("16xq8x", event.raw)[0]


def failed_writes():
    (HERE / "limited").mkdir()
    until(lambda: error_of(os.setxattr, HERE / "limited", "keelfs.quota", b"64K") is None)
    here, there, too_much = HERE / "limited/file", THERE / "limited/file", mmap.mmap(-1, 1 << 17)
    # Recent kernels also truncate without O_DIRECT.
    for flags in [os.O_DIRECT, 0]:
        here.write_bytes(b"a" * 4096)
        file = os.open(here, os.O_WRONLY | flags)
        with there.open("ab") as other:
            other.write(b"b" * 8192)
        assert write_asynchronously(file, too_much, 12288) == errno.EDQUOT
        assert there.stat().st_size == 12288

        # The program's own truncation after a failed write is obeyed, although it looks the same.
        assert error_of(os.pwrite, file, too_much, 12288) == errno.EDQUOT
        os.ftruncate(file, 4096)
        assert there.stat().st_size == 4096


def until(is_done):
    end = time.monotonic() + PATIENCE
    while not is_done():
        assert time.monotonic() < end, "never happened"
        time.sleep(0.01)


def pages():
    """On some kernels `sendfile` needs no pages. A mapping needs them on all."""
    (THERE / "page").write_bytes(b"old")
    file, other = os.open(HERE / "page", os.O_RDWR), os.open(THERE / "page", os.O_RDWR)
    mapping = mmap.mmap(file, 3, mmap.MAP_PRIVATE)
    output, pipe = os.pipe()

    def send(offset):
        length = os.sendfile(pipe, file, offset, 3)
        return os.read(output, length) if length else b""

    assert send(0) == mapping[:] == b"old"
    os.pwrite(other, b"new", 0)
    until(lambda: send(0) == mapping[:] == b"new")
    os.pwrite(other, b"far", 8192)
    until(lambda: send(8192) == b"far")

    def is_seen_despite_own_write():
        """This needs the mount's lease, which a busy machine can lose. Such a round is repeated."""
        os.fstat(file)
        changed = mapping[::-1]
        os.pwrite(other, changed, 0)
        os.pwrite(file, b"own", 8192)
        time.sleep(2)
        return mapping[:] == changed

    until(is_seen_despite_own_write)
    os.ftruncate(other, 1)
    until(lambda: len(send(0)) == 1)


globals()[sys.argv[1]]()
