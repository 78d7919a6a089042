# shellcheck shell=bash disable=SC2154
mounted away "$at1" -o write-behind=10s,timeout=5min
mount=$(process away)
echo hello >away/static
mkfifo go
as_new_service '
    read -r _ <go
    echo saved >away/state
    sync away/state
    if sync away/d/log || sync away; then exit 1; fi' &
bystander=$!
pids+=("$bystander")
holding away/d
in_two_steps 'exec 3<away/static 4<away/d/log' 'grep hello <&3; cmp - kept <&4'

with_queue STOP "$mount"
soon refused 'has borrowed it' keelfs read /d/log --timeout 2s
says 'clients wait for /d/log' keelfs status
keelfs read /d/log --timeout 2min >kept
says 'may have lost its last changes in /d' keelfs status
kill -CONT "$mount"
if wait "$writer"; then
    exit 1
fi
seq "$(wc -l <kept)" | cmp - kept
[ "$(wc -l <kept)" -lt "$(wc -l <completed)" ]

# Everybody reads what the cluster has.
second_step
is "$(wc -c <kept)" stat -c %s away/d/log

# This shell has lost changes, and so has all that it starts.
refused Input/output sync away
refused Input/output sync away/static
refused Input/output mkdir away/new
refused Input/output su -c 'sync away'
refused Input/output python3 -c '
import os
if os.fork() == 0:
    os.setsid()
    os.mkdir("away/new")
os._exit(os.wait()[1] != 0)'

echo >go
wait $bystander
is saved cat mnt1/state
as_new_service '
    seq 99 | dd bs=1 >>away/d/log
    sync away'
seq 99 | cat kept - | cmp - mnt1/d/log

soon says "mount $PWD/away) has lost up to" keelfs status
says "($(uname -n), process $mount," keelfs status
soon grep -r 'has lost up to .* changes in /d' --include '*.log' cluster
says 'changes are lost' cat away.log

# Whoever unmounts is told, and the next mount refuses nobody.
refused 'had lost' unshare --net keelfs umount away
soon test ! -e "/proc/$mount/fd/0"
keelfs mount "$at1" away --background --log away.log -o write-behind
sync away
