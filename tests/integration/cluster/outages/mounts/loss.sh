# A mount that has lost queued changes refuses the programs that made them, and continues for all other programs.
# needs: namespaces python3 pgrep

# This service loses nothing itself. It can sync its own file, but neither the damaged file nor the whole mount.
save_state_later() {
    read -r _ <go
    echo saved >away/state
    keelfs sync away/state
    for path in away/d/log away; do
        if keelfs sync "$path"; then
            exit 1
        fi
    done
}

append_and_sync() {
    seq 99 | dd bs=1 >>away/d/log
    keelfs sync away
}

open_files() {
    exec 3<away/static 4<away/d/log
}

read_open_files() {
    grep hello <&3
    cmp - kept <&4
}

# A service, a writer and a reader use the mount.
mounted away "$NODE1" -o write-behind=10s,timeout=5min
mount=$(mount_process away)
echo hello >away/static
mkfifo go
as_new_service save_state_later &
bystander=$!
pids+=("$bystander")
start_writer away/d
in_two_steps open_files read_open_files

# The mount is stopped, and loses its queue because another client needs the file.
with_queue STOP "$mount"
soon refused 'is delegated to a mount' keelfs read /d/log --timeout 2s
says 'clients wait for /d/log' keelfs status
keelfs read /d/log --timeout 2min >kept
says 'may have lost its last changes in /d' keelfs status

# The writer gets an error. The cluster has its first lines without a gap, and lacks its last lines.
kill -CONT "$mount"
if wait "$WRITER"; then
    exit 1
fi
seq "$(wc -l <kept)" | cmp - kept
[ "$(wc -l <kept)" -lt "$(wc -l <completed)" ]

# Everybody reads what the cluster has.
second_step
is "$(wc -c <kept)" stat -c %s away/d/log

# This shell has lost changes, and so has all that it starts.
refused input/output keelfs sync away
refused input/output keelfs sync away/static
refused Input/output mkdir away/new
refused input/output su -c 'bin/keelfs sync away'
refused Input/output python3 "$SOURCES/outages/mounts/mkdir_in_new_session.py"

# The service that was running and a new service can write.
echo >go
wait "$bystander"
is saved cat mnt1/state
as_new_service append_and_sync
seq 99 | cat kept - | cmp - mnt1/d/log

# The status and the logs report the loss.
soon says "mount $PWD/away) has lost up to" keelfs status
says "($(uname -n), process $mount," keelfs status
soon grep -r 'has lost up to .* changes in /d' --include '*.log' cluster
says 'changes are lost' cat away.log

# Whoever unmounts is told, and the next mount refuses nobody.
refused 'had lost' unshare --net keelfs umount away
soon test ! -e "/proc/$mount/fd/0"
keelfs mount "$NODE1" away --background --log away.log -o write-behind
keelfs sync away
