# shellcheck shell=bash disable=SC2154
mount_again() {
    soon test ! -e "/proc/$mount/fd/0"
    keelfs mount "$at1" away --background --log away.log -o "${1-write-behind=10s}"
    mount=$(process away)
}

mounted away "$at1" -o write-behind=10s
mount=$(process away)

# Nothing is queued, so nothing is lost.
seq 99 | dd bs=1 of=away/synced conv=fsync
kill -KILL "$mount"
mount_again
sync away

holding away/d
with_queue KILL "$mount"
mount_again
refused Input/output sync away
refused Input/output rm away/synced
as_new_service '
    echo new >away/new
    sync away'
says 'was killed' cat away.log

kill -KILL "$mount"
mount_again
refused Input/output sync away

# Neither an orderly end nor a mount without the option hides the loss.
kill -TERM "$mount"
mount_again rw
refused Input/output sync away
refused Input/output rm away/synced
keelfs umount away
mount_again
sync away

# The writer runs under su, and its mount still exists when the next one begins.
rm completed
su -c 'mkdir away/e; while echo line >>away/e/log; do echo >>completed; done' &
pids+=($!)
soon test -s completed
earlier=$mount
with_queue STOP "$earlier"
umount --lazy --no-canonicalize "$PWD/away"
keelfs mount "$at1" away --background --log away.log -o write-behind,timeout=3s
sync away && touch synced-too-early
kill -KILL "$earlier"
test ! -e synced-too-early
soon refused Input/output sync away
refused Input/output rm away/synced
