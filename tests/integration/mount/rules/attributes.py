"""The rules for the kernel's copy of an inode. Each scene names its rules as docs/kernel.md does."""

import itertools
import os
import time
from contextlib import suppress
from pathlib import Path

from kernel import HIDDEN_THREAD, STRANGER
from scene import LATE_TIME, PROCESS_TIME, SETTLE_TIME, has_passed, play, until

# A slow round proves nothing about a short time.
ROUNDS = 10
# As in src/fuse/operations/coherence/unconditional.rs.
EXTEND_TIME = 0.2


def append(scene):
    with scene.path.open("a") as file:
        file.write("more")


def expect_request_after_rename(scene, kernel):
    """The kernel keeps its ACL when it finds the inode under a new name, so it must have to ask for the attributes."""

    def attribute_time(name):
        kernel.list_xattrs(scene.file)
        return kernel.lookup(scene.top, name).attribute_time

    scene.path.rename(scene.there / "new")
    scene.expect_uncached("new", attribute_time)


def expect_extension_during(scene, kernel, send_resize):
    """A round is repeated if its request for attributes has missed the resize."""
    resizer = scene.thread()
    sizes = itertools.count(100)

    def is_extended_after_reply():
        size = next(sizes)
        kernel.reply(send_resize(size, resizer))
        kernel.getattr(scene.file)
        return f"extend to {size}" in kernel.take_notifications(scene.file)

    def is_extended_before_reply():
        time.sleep(2 * PROCESS_TIME)
        size = next(sizes)
        request = send_resize(size, resizer)
        kernel.getattr(scene.file)
        kernel.reply(request)
        return f"extend to {size - 1}" in kernel.take_notifications(scene.file)

    until(is_extended_after_reply)
    until(is_extended_before_reply)


@play
def a_change_drops_cached_attributes(scene, kernel):
    """Notify, NotifyBeforeOwnChange"""
    handle = kernel.open(scene.file)
    for change in [lambda: os.utime(scene.path), lambda: kernel.write(scene.file, handle)] * ROUNDS:
        begun, seconds = until(lambda: kernel.getattr(scene.file))
        change()
        assert kernel.take_notifications(scene.file) or has_passed(seconds, begun)


@play
def only_the_first_change_is_notified(scene, kernel):
    """NotifyOnlyIfGranted"""
    until(lambda: kernel.getattr(scene.file))
    os.utime(scene.path)
    scene.path.rename(scene.there / "new")
    assert len(kernel.take_notifications(scene.file)) <= 1


@play
def no_notification_follows_the_lease(scene, kernel):
    """NotifyOnlyWithinLease"""
    until(lambda: kernel.getattr(scene.file))
    with scene.losing_the_lease():
        kernel.take_notifications(scene.file)
    until(lambda: kernel.getattr(scene.top))
    assert kernel.take_notifications(scene.file) == []


@play
def changed_attributes_must_settle(scene, kernel):
    """GrantOnlyIfSettled, SteadyOnlyIfSame"""
    changes = [
        (os.chmod, 0o600),
        (os.chown, STRANGER, -1),
        (os.truncate, 9),
        (os.truncate, 1),
        (os.link, scene.there / "link"),
    ]
    for change, *arguments in changes:
        change(scene.path, *arguments)
        changed = time.monotonic()
        until(lambda: kernel.getattr(scene.file))
        assert has_passed(SETTLE_TIME, changed), change


@play
def an_older_reply_delays_the_settling(scene, kernel):
    """SettleOnlyUndisturbed"""
    begun = time.monotonic()
    kernel.getattr(scene.file, scene.thread())
    scene.path.chmod(0o600)
    until(lambda: kernel.getattr(scene.file))
    assert has_passed(LATE_TIME + SETTLE_TIME, begun)


@play
def a_new_acl_is_read(scene, kernel):
    """SteadyOnlyWithoutAcl"""
    kernel.getattr(scene.file)
    scene.set_acl("-m", f"user:{STRANGER}:-")
    expect_request_after_rename(scene, kernel)


@play
def a_removed_acl_is_dropped(scene, kernel):
    """SteadyOnlyIfNoAclWasRead"""
    scene.set_acl("-m", f"user:{STRANGER}:rw")
    kernel.getattr(scene.file)
    kernel.read_acl(scene.file)
    scene.set_acl("-b")
    expect_request_after_rename(scene, kernel)


@play
def a_file_grows_without_its_old_pages(scene, kernel):
    """DropPagesFirst, AwaitReaders, Extend"""
    reader = scene.thread(is_stalled=True)
    begun = time.monotonic()
    kernel.read_page(scene.file, kernel.open(scene.file), reader)
    append(scene)
    scene.expect_wait(kernel.send_getattr(scene.file), begun)
    assert kernel.take_notifications(scene.file) == ["drop pages", "extend to 8"]


@play
def only_the_index_of_sqlite_uses_the_page_cache(scene, kernel):
    """Like Linux 6.1, the script cannot map a file that is open for direct IO."""
    (scene.there / "db-shm").touch()
    index = kernel.lookup(scene.top, "db-shm").node
    assert kernel.opens_for_direct_io(scene.file, os.O_RDWR)
    for flags in (os.O_WRONLY, os.O_RDWR | os.O_APPEND, os.O_RDWR | os.O_DIRECT):
        assert kernel.opens_for_direct_io(index, flags)
    for flags in (os.O_RDONLY, os.O_RDWR):
        assert not kernel.opens_for_direct_io(index, flags)


@play
def a_write_through_the_page_cache_drops_no_pages(scene, kernel):
    """The notification would wait for the page that the write has locked."""
    (scene.there / "db-shm").write_text("text")
    index = kernel.lookup(scene.top, "db-shm").node
    handle = kernel.open(index)
    kernel.read_page(index, handle)
    kernel.write(index, handle, offset=8191)
    assert "drop pages" not in kernel.take_notifications(index)


@play
def stat_raises_the_size_during_a_truncation(scene, kernel):
    """ExtendDuringResize"""
    expect_extension_during(scene, kernel, lambda size, thread: kernel.send_truncate(scene.file, size, thread))


@play
def stat_raises_the_size_during_an_allocation(scene, kernel):
    """ExtendDuringResize"""
    handle = kernel.open(scene.file)
    expect_extension_during(scene, kernel, lambda size, thread: kernel.send_fallocate(scene.file, handle, size, thread))


@play
def a_larger_size_waits_for_setattr(scene, kernel):
    """AwaitUnconditional"""
    changer = scene.thread()
    for _ in range(ROUNDS):
        begun = time.monotonic()
        kernel.set_access_time(scene.file, changer)
        append(scene)
        kernel.getattr(scene.file)
        assert has_passed(PROCESS_TIME, begun)


@play
def a_write_waits_for_new_permissions(scene, kernel):
    """GiveWay"""
    handle = kernel.open(scene.file)
    checker = scene.thread()
    for mode in range(ROUNDS):
        scene.path.chmod(mode)
        time.sleep(PROCESS_TIME)
        begun = time.monotonic()
        kernel.getattr(scene.file, checker)
        kernel.write(scene.file, handle)
        assert has_passed(PROCESS_TIME, begun)


@play
def an_open_with_old_permissions_is_refused(scene, kernel):
    """CheckAgain"""
    stranger = scene.thread()
    kernel.open(scene.file, stranger, STRANGER)
    scene.path.chmod(0o600)
    kernel.getattr(scene.file, stranger)
    try:
        kernel.open(scene.file, stranger, STRANGER)
    except PermissionError:
        return
    raise AssertionError("the file is open")


@play
def a_hidden_thread_cuts_nothing_off_after_a_failed_write(scene, kernel):
    """Only a truncation to the kernel's own size can be the kernel's."""
    handle = kernel.open(scene.file)

    def truncate_after_failed_write(size):
        with suppress(OSError):
            kernel.write(scene.file, handle, 1 << 62, HIDDEN_THREAD)
        with suppress(OSError):
            kernel.reply(kernel.send_truncate(scene.file, size, HIDDEN_THREAD, handle))
        return scene.path.read_text()

    append(scene)
    assert truncate_after_failed_write(4) == "textmore"
    assert truncate_after_failed_write(2) == "te"


@play
def only_the_writes_of_others_drop_pages_in_the_background(scene, kernel):
    """The checks of `control` show that those of `file` have run too."""
    control = kernel.lookup(scene.top, "control").node
    control_handle, handle = kernel.open(control), kernel.open(scene.file)

    def await_check():
        kernel.read_page(control, control_handle)
        with (scene.there / "control").open("a") as file:
            file.write("more")
        until(lambda: "drop pages" in kernel.take_notifications(control))

    kernel.read_page(scene.file, handle)
    kernel.write(scene.file, handle)
    await_check()
    await_check()
    assert "drop pages" not in kernel.take_notifications(scene.file)
    append(scene)
    until(lambda: "drop pages" in kernel.take_notifications(scene.file))


@play
def a_truncation_waits_only_for_the_notification_of_a_larger_size(scene, kernel):
    locked_page = Path("locked-page")
    kernel.open(scene.file)

    def waits(growth):
        append(scene)
        size = scene.path.stat().st_size
        locked_page.touch()
        request = kernel.send_getattr(scene.file)
        until(lambda: f"extend to {size}" in kernel.take_notifications(scene.file))
        begun = time.monotonic()
        kernel.reply(kernel.send_truncate(scene.file, size + growth))
        has_waited = has_passed(EXTEND_TIME, begun)
        locked_page.unlink()
        kernel.reply(request)
        return has_waited

    assert waits(growth=-1)
    until(lambda: not waits(growth=1))
