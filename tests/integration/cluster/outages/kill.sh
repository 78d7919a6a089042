# shellcheck shell=bash disable=SC2154
mount_again() {
    soon test ! -e "/proc/$mount/fd/0"
    keelfs mount "$at1" away --background --log away.log -o write-behind=10s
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
