# A killed mount loses its queued changes. The next mount at that place refuses the programs that made those changes.
# needs: namespaces pgrep

# mount_again [OPTIONS]: waits for the end of the process $mount, and starts its successor.
mount_again() {
    soon test ! -e "/proc/$mount/fd/0"
    keelfs mount "$NODE1" away --background --log away.log -o "${1-write-behind=10s}"
    mount=$(mount_process away)
}

write_and_sync() {
    echo new >away/new
    keelfs sync away
}

write_until_error() {
    mkdir away/e
    while echo line >>away/e/log; do
        echo >>completed
    done
}

mounted away "$NODE1" -o write-behind=10s
mount=$(mount_process away)

# Nothing is queued, so nothing is lost.
seq 99 | dd bs=1 of=away/synced conv=fsync
kill -KILL "$mount"
mount_again
keelfs sync away

# Changes of this shell are lost. The shell is refused, but a new service is not.
start_writer away/d
with_queue KILL "$mount"
mount_again
refused input/output keelfs sync away
refused Input/output rm away/synced
as_new_service write_and_sync
says 'was killed' cat away.log

# The loss is remembered after another kill.
kill -KILL "$mount"
mount_again
refused input/output keelfs sync away

# Neither an orderly end nor a mount without the option hides the loss.
kill -TERM "$mount"
mount_again rw
refused input/output keelfs sync away
refused Input/output rm away/synced

# The record ends with the boot, even if its directory is on a disk.
echo another-boot >boot_id
unshare --mount bash -ec "
    mount --types tmpfs tmpfs $PWD/bin
    cp -a /run/keelfs-0 $PWD/bin
    mount --bind $PWD/bin/keelfs-0 /run/keelfs-0
    mount --bind boot_id /proc/sys/kernel/random/boot_id
    umount --lazy --no-canonicalize $PWD/away
    $(readlink -f bin/keelfs) mount $NODE1 away --background --log rebooted.log -o write-behind
    trap 'umount away' EXIT
    $(readlink -f bin/keelfs) sync away
"

# `keelfs umount` ends the refusals.
unmounted away
mount_again
keelfs sync away

# The writer runs under su, and its mount still exists when the next one begins.
rm completed
export -f write_until_error
su --shell "$BASH" -c write_until_error &
pids+=($!)
soon test -s completed
earlier="$mount"
with_queue STOP "$earlier"
umount --lazy --no-canonicalize "$PWD/away"
keelfs mount "$NODE1" away --background --log away.log -o write-behind,soft,timeout=3s
if keelfs sync away; then
    touch synced-too-early
fi
kill -KILL "$earlier"
test ! -e synced-too-early
soon refused input/output keelfs sync away
refused Input/output rm away/synced
