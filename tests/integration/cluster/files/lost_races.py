"""The scenes of lost_races.rs. The first argument names one of them, and a second one replaces the mount `mnt1`."""

import ctypes
import errno
import mmap
import os
import platform
import shutil
import struct
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from uring import Ring

HERE, THERE = Path(sys.argv[2] if sys.argv[2:] else "mnt1"), Path("mnt2")
PATIENCE = 120
ROUNDS = 150


def error_of(call, *arguments):
    try:
        call(*arguments)
    except OSError as error:
        return error.errno
    return None


def race(source, target, rename_here=os.rename):
    start = threading.Barrier(2)

    def claim(mount, rename):
        start.wait()
        return error_of(rename, mount / source, mount / target)

    with ThreadPoolExecutor(2) as pool:
        errors = set(pool.map(claim, [HERE, THERE], [rename_here, os.rename]))
    assert errors == {None, errno.ENOENT}, (source, target, errors)


def claim_jobs(rounds):
    (HERE / "queue").mkdir()
    (HERE / "work").mkdir()
    for job in range(rounds):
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


def renames():
    claim_jobs(ROUNDS)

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


def renames_by_io_uring():
    try:
        ring = Ring()
    except OSError as error:
        assert error.errno in (errno.ENOSYS, errno.EPERM)
        print("this machine forbids io_uring")
        return
    for job in range(ROUNDS // 3):
        (HERE / "job").touch()
        race("job", f"done-{job}", ring.rename)


def lock_by_rename():
    """The file keeps returning to the name at which a loser has found it."""
    (HERE / "free").touch()
    holders, turns = [], []

    def work(mount):
        while len(turns) < ROUNDS:
            error = error_of(os.rename, mount / "free", mount / "taken")
            if error:
                assert error in (errno.ENOENT, errno.ESTALE)
                continue
            holders.append(mount)
            turns.append(len(holders))
            holders.pop()
            turns.append(error_of(os.rename, mount / "taken", mount / "free") or 1)

    with ThreadPoolExecutor(4) as pool:
        list(pool.map(work, [HERE, THERE] * 2))
    assert set(turns) == {1}, turns


def hidden_renames():
    claim_jobs(ROUNDS // 5)
    lock_by_rename()


def hidden_readers():
    """A scan of the directory finds each file just before it is published. That looks like the start of a rename."""

    def publish(count):
        for _ in range(count):
            (THERE / "page.new").write_text("text")
            (THERE / "page.new").rename(THERE / "page")

    def read():
        while not publisher.done():
            (HERE / "page.new").exists()
            assert (HERE / "page").read_text() == "text"

    publish(1)
    with ThreadPoolExecutor(9) as pool:
        publisher = pool.submit(publish, ROUNDS // 3)
        for task in [publisher] + [pool.submit(read) for _ in range(8)]:
            task.result()


def hidden_mappings():
    # The kernel has this file twice. It is still one file, and both mappings follow another mount's change.
    (THERE / "first").write_text("old")
    with (HERE / "first").open() as first:
        (THERE / "first").rename(THERE / "second")
        with (HERE / "second").open() as second:
            assert os.path.sameopenfile(first.fileno(), second.fileno())
            mappings = [
                mmap.mmap(file.fileno(), 3, prot=mmap.PROT_READ, flags=mmap.MAP_PRIVATE) for file in (first, second)
            ]
            assert [mapping[:] for mapping in mappings] == [b"old"] * 2
            with (THERE / "second").open("r+") as other:
                other.write("new")
            until(lambda: [mapping[:] for mapping in mappings] == [b"new"] * 2)

    # After changes of its names on this mount, the kernel has a file only once, so a mapping shows a write at once.
    (HERE / "a").write_text("old")
    with (HERE / "a").open() as file:
        mapping = mmap.mmap(file.fileno(), 3, prot=mmap.PROT_READ, flags=mmap.MAP_PRIVATE)
        (HERE / "a").rename(HERE / "b")
        (HERE / "c").hardlink_to(HERE / "b")
        (HERE / "c").stat()
        (HERE / "b").unlink()
        with (HERE / "c").open("r+b", buffering=0) as writer:
            assert mapping[:] == b"old"
            writer.write(b"new")
            assert mapping[:] == b"new"


# The other writer changes the target while the fallback of move() is copying.
PERL_MOVE = """
use File::Copy;
my ($source, $target, $elsewhere) = @ARGV;
my $copy = \\&File::Copy::copy;
*File::Copy::copy = sub { open(my $other, ">>", $elsewhere); print $other "!"; close $other; $copy->(@_) };
exit(move($source, $target) ? 0 : $!);
"""


def refused_moves():
    new, config = HERE / "new", HERE / "config"

    def prepare(version):
        """Java opens a file for reading to set an attribute."""
        with new.open() as file:
            os.setxattr(file.fileno(), "keelfs.replace-if", version)

    def copy_beside_and_rename():
        shutil.copy(new, HERE / "copy")
        (HERE / "copy").rename(config)

    new.write_text("mine")
    config.write_text("first")
    (HERE / "unrelated").touch()
    (HERE / "link").symlink_to("middle")
    (HERE / "middle").symlink_to("config")
    (HERE / "twin").hardlink_to(config)
    (HERE / "link-to-twin").symlink_to("twin")
    (HERE / "far-link").symlink_to((HERE / "link").absolute())
    outdated = os.getxattr(config, "keelfs.version")
    (THERE / "config").write_text("theirs")
    prepare(outdated)
    assert error_of(shutil.move, new, HERE / "far-link") == errno.EBUSY
    for version, target in [
        (outdated, HERE / "link"),
        (outdated, HERE / "link-to-twin"),
        (outdated, HERE / "deleted"),
        (b"0", config),
        (outdated, config),
    ]:
        prepare(version)
        assert error_of(shutil.move, new, target) == errno.EBUSY
        assert config.read_text() == "theirs"
        assert not (HERE / "deleted").exists()
        (HERE / "unrelated").write_text("mine")
    assert error_of(copy_beside_and_rename) == errno.EBUSY
    assert subprocess.call(["tee", config], stdin=subprocess.DEVNULL) == 1
    assert error_of(config.unlink) == errno.EBUSY
    assert error_of(config.rename, HERE / "backup") == errno.EBUSY

    prepare(outdated)
    assert (
        subprocess.call(["perl", "-e", PERL_MOVE, new, config, THERE / "config"], start_new_session=True) == errno.EBUSY
    )
    assert config.read_text() == "theirs!"

    # Other programs are not affected. Neither is this one, once the condition is gone.
    config.write_text("second")
    assert error_of(shutil.move, new, config) == errno.EBUSY
    os.removexattr(THERE / "new", "keelfs.replace-if")
    config.write_text("third")

    # A script's own fallback does what it says, and never leaves the target missing.
    for fallback in ["install", "cp --remove-destination", "cp --backup", f"rm {config} && rsync"]:
        config.write_text("theirs")
        prepare(outdated)
        subprocess.check_call(f"mv {new} {config} || {fallback} {new} {config}", shell=True, start_new_session=True)
        assert config.read_text() == "mine"

    # It does not bring back a target that another mount has deleted.
    (THERE / "config").unlink()
    prepare(outdated)
    assert subprocess.call(f"mv {new} {config} || cp {new} {config}", shell=True, start_new_session=True) == 1
    assert not config.exists()
    (THERE / "config").touch()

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
