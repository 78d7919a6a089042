# After `keelfs recover`, the mounts of the old cluster end as if they were killed.
# needs: mounts pgrep

write_and_sync() {
    echo new >away/new
    keelfs sync away
}

mkdir idle
mounts+=("$PWD/idle")
keelfs mount "$NODE1" idle -o nosharecache >idle.log 2>&1 &
idle=$!
pids+=("$idle")
soon mountpoint idle

mounted away "$NODE1" -o write-behind=1h,hard
mount=$(mount_process away)
echo old | dd of=away/synced conv=fsync
start_writer away/d
with_queue STOP "$mount"
keelfs cluster kill 1
kill -CONT "$mount"
keelfs recover --data cluster/node-1 --yes
served recovered --data cluster/node-1

# No program waits for the old cluster, and none reaches the directory below the mount.
soon grep 'has replaced its cluster' idle.log
exits_with 75 wait "$idle"
refused 'not connected' touch idle/file
soon test ! -e "/proc/$mount/fd/0"
exits_with 1 wait "$WRITER"

# The next mount has the files, and refuses the programs whose queued changes are lost.
keelfs mount "$NODE1" away --background --log away.log -o write-behind
is old cat away/synced
refused input/output keelfs sync away
refused Input/output rm away/synced
as_new_service write_and_sync
