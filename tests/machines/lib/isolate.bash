#!/usr/bin/env bash
# isolate.bash SEED|FILE: one run of tests/run/machines, in its own namespaces and control group. Their end removes all machines,
# links and mounts, however the run ends.
set -euo pipefail
here=$(dirname "$(readlink -f "$0")")
name=${1##*/}

if ! hierarchy=$(findmnt --noheadings --first-only --types cgroup2 --output TARGET); then
    exec unshare --mount sh -c 'mount -t cgroup2 cgroup2 /sys/fs/cgroup && exec "$@"' sh "$0" "$@"
fi
RECORDS=$(mktemp -d -t "keelfs-machines-$name-XXXX")
export RECORDS
if [[ $1 =~ ^(outages-)?[0-9]+$ ]]; then
    "$here/choose.bash" "$1" >"$RECORDS/events"
else
    cp "$1" "$RECORDS/events"
fi

group=$hierarchy$(sed -n 's/^0:://p' /proc/self/cgroup)/${RECORDS##*/}
remove_group() {
    echo 1 >"$group/cgroup.kill"
    for _ in {1..50}; do
        if find "$group" -depth -type d -delete 2>/dev/null; then
            return
        fi
        sleep 0.2
    done
}
mkdir "$group"
trap remove_group EXIT

run() {
    echo $BASHPID >"$group/cgroup.procs"
    exec timeout --signal KILL 2h unshare --mount --net --cgroup --pid --mount-proc --kill-child "$here/run.bash"
}
if ! run 2>&1 | tee "$RECORDS/output" | sed -u "s/^/$name: /"; then
    echo "$name: FAILED; see $RECORDS, and journalctl --directory $RECORDS/MACHINE/journal"
    exit 1
fi
echo "$name: passed after $SECONDS s"
rm -r "$RECORDS"
