# Runs story.sh in new namespaces and a new cgroup. Their end removes all its processes and mounts.
# shellcheck shell=bash
# needs: namespaces

hierarchy=$(findmnt --noheadings --first-only --types cgroup2 --output TARGET)
group=$(mktemp -d "$hierarchy$(sed -n 's/^0:://p' /proc/self/cgroup)/keelfs-test-XXXXXX")
trap 'set +x; soon find "$group" -depth -type d -delete' EXIT

cat "$SOURCES/functions.sh" "$SOURCES/outages/restarts/story.sh" >story
(
    echo $BASHPID >"$group/cgroup.procs"
    exec timeout --signal KILL 9m unshare --mount --net --cgroup --pid --mount-proc --kill-child bash story
)
