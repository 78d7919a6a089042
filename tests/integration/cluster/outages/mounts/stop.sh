# Nodes that stop at the same time first take the changes that mounts have queued.
# needs: mounts pgrep

mounted away "$NODE1,$NODE2,$NODE3" -o write-behind
mount=$(mount_process away)
mapfile -t nodes < <(node_process)
start_writer away/d

# All nodes stop in order. The mount is then killed, so it cannot send anything later.
kill -TERM "${nodes[@]}"
for node in "${nodes[@]}"; do
    soon test ! -e "/proc/$node/fd/0"
done
kill -KILL "$mount"
wait "$WRITER" || true

# The cluster has every write that had returned.
keelfs cluster start
keelfs sessions | no_match BORROWED
keelfs read /d/log >kept
cmp --bytes "$(wc -c <completed)" completed kept
