# Many programs wait on a mount. The rest of the machine keeps working.
# needs: namespaces python3

mkdir srv
mounted srv/shared "$NODE1"
echo text >srv/shared/small
sleep 600 3<srv/shared/small &
idle=$!
python3 "$SOURCES/outages/mounts/crowd.py" srv/shared &
crowd=$!
pids+=("$idle" "$crowd")
soon test -e opened

# as_process_1 NAME: a shell with this name has a mount of its own, and opens a file in the outage.
as_process_1() {
    cp "$BASH" "$1"
    mkdir "of-$1"
    unshare --pid --mount-proc --kill-child "./$1" -ec "
        umount --all --lazy --no-canonicalize --internal-only --types fuse.keelfs || true
        keelfs mount $NODE1 of-$1 -o nosharecache,timeout=2s --background --log $1.log
        touch $1.mounted
        timeout 5m sh -c 'until [ -e go ]; do sleep 0.1; done'
        read -r _ <of-$1/small" &>"$1.out" &
    soon test -e "$1.mounted"
}
as_process_1 systemd
manager=$!
as_process_1 application
application=$!

node=$(node_process 1)
kill -STOP "$node"
trap 'kill -CONT "$node"; end_mounts_and_processes' EXIT
soon exits_with 124 timeout 2 cat srv/shared/small
touch go
soon test -e called
soon grep -q 'waits for a majority' srv/shared.log

timeout 60 df srv/shared
says shared timeout 60 ls -l srv
timeout 60 getfattr --match - srv/shared
kill -KILL "$idle"
soon test ! -e "/proc/$idle"
soon grep 'timed out' systemd.out
exits_with 1 wait "$manager"

kill -CONT "$node"
wait "$application"
wait "$crowd"
