"""The rules for cached names. Each scene names its rules as docs/kernel.md does."""

import errno
import os
import time

from kernel import HIDDEN_THREAD, LOOKUP, RMDIR, ROOT, STRANGER, names
from scene import LATE_TIME, has_passed, play, until


def cache(scene, name, thread=None):
    """Returns when the lookup has begun that lets the kernel cache the name, and for how long it may."""
    return until(lambda: scene.kernel.lookup(scene.top, name, thread).name_time)


def cache_and_stall(scene):
    return cache(scene, "directory", scene.thread(is_stalled=True))[0]


def expect_path_to_wait_after(scene, change):
    begun = cache_and_stall(scene)
    change()
    scene.expect_wait(scene.kernel.send_getattr(scene.top), begun)


def expect_uncached(scene, name):
    scene.expect_uncached(name, lambda name: scene.kernel.lookup(scene.top, name).name_time)


@play
def a_path_waits_for_an_old_name(scene, _kernel):
    """WaitInParent, CountFromProof"""
    expect_path_to_wait_after(scene, scene.directory.rmdir)


@play
def a_path_waits_for_an_old_owner(scene, _kernel):
    """DoubtWithInode"""
    expect_path_to_wait_after(scene, lambda: os.chown(scene.directory, STRANGER, -1))


@play
def a_path_waits_after_a_chmod_of_the_parent(scene, _kernel):
    """WaitAfterChmod"""
    expect_path_to_wait_after(scene, lambda: scene.there.chmod(0o700))


@play
def a_path_waits_after_a_lost_lease(scene, kernel):
    """DoubtWithoutLease"""
    begun = cache_and_stall(scene)
    with scene.losing_the_lease():
        scene.directory.rmdir()
        request = kernel.send_getattr(scene.top)
    scene.expect_wait(request, begun)


@play
def the_parent_of_a_name_in_doubt_is_not_cached(scene, kernel):
    """AskWhileInDoubt"""
    begun = cache_and_stall(scene)
    os.utime(scene.directory)
    until(lambda: kernel.getattr(scene.top))
    assert scene.has_stall_ended(begun)


@play
def a_recorded_name_is_checked(scene, _kernel):
    """CheckAfterRecording. No script can place a change just before the record, but the same check finds an ACL."""
    scene.set_acl("-m", f"user:{STRANGER}:r")
    # The mount waits equally long after both changes.
    os.utime(scene.there / "control")
    expect_uncached(scene, "file")


@play
def a_removal_waits_for_lookups(scene, kernel):
    """AwaitLookups"""
    begun = cache_and_stall(scene)
    scene.expect_wait(kernel.send(RMDIR, scene.top, names("directory")), begun)


@play
def a_name_lasts_until_its_removal_is_processed(scene, kernel):
    """EndOnlyWithProof"""
    remover = scene.thread(is_stalled=True)
    begun, seconds = cache(scene, "directory", remover)
    kernel.call(RMDIR, scene.top, names("directory"), remover)
    kernel.getattr(scene.top)
    assert has_passed(seconds, begun) or scene.has_stalled_thread_slept()


@play
def a_name_keeps_its_time_in_a_rename(scene, kernel):
    """MoveWithRename"""
    begun, seconds = cache(scene, "file")
    kernel.rename(scene.top, "file", "new")
    (scene.there / "new").unlink()
    kernel.getattr(scene.top)
    assert has_passed(seconds, begun)


@play
def a_moved_directory_waits_for_its_old_name(scene, kernel):
    """WaitBeforeMove"""
    begun = cache_and_stall(scene)
    scene.directory.rename(scene.there.parent / "new")
    scene.expect_wait(kernel.send(LOOKUP, ROOT, names("new")), begun)


@play
def a_moved_name_is_not_cached(scene, _kernel):
    """OnlyStableNames"""
    scene.path.rename(scene.there / "new")
    expect_uncached(scene, "new")


@play
def a_lookup_that_may_sleep_on_pages_caches_no_name(scene, kernel):
    handle = kernel.open(scene.file)
    kernel.write(scene.file, handle)
    expect_uncached(scene, "file")
    kernel.read_page(scene.file, handle)
    expect_uncached(scene, "file")
    # With settled attributes, the kernel leaves the pages alone.
    until(lambda: kernel.getattr(scene.file))
    cache(scene, "file")


@play
def a_lookup_that_creates_an_inode_caches_no_name(scene, kernel):
    cache(scene, "file")
    assert kernel.lookup(scene.top, "new").node == 0
    kernel.rename(scene.top, "control", "new")
    assert kernel.lookup(scene.top, "new").name_time == 0


@play
def one_of_several_threads_must_ask_again(scene, kernel):
    """That request is the only proof of progress that the thread can give while it computes."""
    thread = scene.thread(is_stalled=True)
    kernel.getattr(kernel.lookup(scene.top, "directory").node)
    cache(scene, "directory", thread)
    for _ in range(5):
        entry = kernel.lookup(scene.top, "directory", thread)
        assert entry.name_time == 0 or entry.attribute_time == 0
        for name in ("file", "missing"):
            cache(scene, name)
            assert kernel.lookup(scene.top, name, thread).name_time == 0


def is_restarted(kernel, parent, name, thread):
    try:
        kernel.lookup(parent, name, thread)
    except OSError as error:
        return error.errno == errno.ESTALE
    return False


@play
def a_rename_whose_source_has_moved_starts_again(scene, kernel):
    """Until the new start, which asks for the parent's attributes, each lookup of the target fails."""
    until(lambda: kernel.getattr(scene.top))
    (scene.there / "new").touch()
    kernel.lookup(scene.top, "file", HIDDEN_THREAD)
    # The kernel repeats this lookup if it had another file there.
    kernel.lookup(scene.top, "new", HIDDEN_THREAD)
    scene.path.rename(scene.there / "new")
    begun = time.monotonic()
    assert is_restarted(kernel, scene.top, "new", HIDDEN_THREAD)
    assert is_restarted(kernel, scene.top, "new", HIDDEN_THREAD)
    assert kernel.getattr(scene.top, HIDDEN_THREAD) == 0 or has_passed(LATE_TIME, begun)
    assert not is_restarted(kernel, scene.top, "new", HIDDEN_THREAD)


@play
def a_cached_name_may_be_the_source_of_a_rename(scene, kernel):
    """A thread that has not looked the source up may have used the cached name."""
    begun, _ = cache(scene, "file")
    scene.path.rename(scene.there / "new")
    assert is_restarted(kernel, scene.top, "new", HIDDEN_THREAD) or has_passed(LATE_TIME, begun)
