# One child of a server loses changes. The whole server is refused, and programs that have nothing to do with it are not.
# needs: namespaces python3 pgrep

sync_directory_later() {
    mkdir away/other
    keelfs sync away/other
    touch waiting
    read -r _ <go
    keelfs sync away/other
}

mounted away "$NODE1" -o write-behind=10s,timeout=5min
mount=$(mount_process away)
mkdir away/app
mkfifo orders go
setsid python3 "$SOURCES/outages/mounts/forking_server.py" >server.out &
server=$!
pids+=("$server")
unshare --pid --fork --kill-child setsid sleep 600 &
container=$!

# A service with a cgroup of its own.
cgroup=$(findmnt --first-only --noheadings --types cgroup2 --output TARGET)/keelfs-test-$$.service
mkdir "$cgroup"
(
    echo "$BASHPID" >"$cgroup/cgroup.procs"
    as_new_service sync_directory_later
) &
service=$!
trap 'kill -KILL "$container" || true; echo 1 >"$cgroup/cgroup.kill"; soon rmdir "$cgroup"; end_mounts_and_processes' EXIT
soon test -e waiting

echo write >orders
soon test -s completed
with_queue STOP "$mount"
keelfs read /app/log --timeout 2min >kept
kill -CONT "$mount"
soon grep -q 'write Input/output' server.out

echo commit >orders
soon grep -q commit server.out
grep 'commit Input/output' server.out
soon says "(process $server" keelfs status
has_said 'lost changes'

echo >go
wait "$service"

# In a container, an old process adopts each new daemon.
nsenter "--pid=/proc/$container/ns/pid_for_children" setsid --wait python3 "$SOURCES/outages/mounts/daemon.py"
soon test -s daemon.out
is synced cat daemon.out
