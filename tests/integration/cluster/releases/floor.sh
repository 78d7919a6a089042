# Three nodes of 0.9.0 were killed at format 16, with a hold, and with a delegation to a mount that never returns.

# metric NODE NAME: prints the metric keelfs_NAME of this node.
metric() {
    keelfs metrics --node "127.0.0.1:2310$1" | awk -v name="keelfs_$2" '$1 == name { print int($2) }'
}

# field NODE KEY: prints this field of the node's status, or 0. The command fails while a node is down, but prints the others.
field() {
    { keelfs status --json || true; } | python3 -c '
import json, sys
print(next(node[sys.argv[2]] or 0 for node in json.load(sys.stdin) if node["host"] == sys.argv[1]))' "127.0.0.1:2310$1" "$2"
}

# has_risen: node 1 has format 18. Until then, this notes its index, because no command tells the index of the rise.
before_rise=0
has_risen() {
    local applied format
    sleep 1
    applied=$(field 1 applied) || return
    format=$(metric 1 state_format) || return
    [ "$format" != 16 ] || before_rise=$applied
    [ "$format" = 18 ]
}

# has_snapshot NODE: the node has a Raft snapshot after all entries that were seen at format 16. The sample has no snapshot.
has_snapshot() {
    [ "$(field "$1" snapshot)" -gt "$before_rise" ]
}

are_intact() {
    keelfs read /kept/large | cmp - <(seq 100000)
    is small keelfs read /kept/small
    keelfs read /borrowed/synced | cmp - <(seq 1000)
    is new keelfs read /new
}

use_private_network
unpack "$FIXTURES/held-format-16.tar.zst"
served node-1 --data stored/node-1
served node-2 --data stored/node-2

# The write waits until the delegation has ended, about half a minute, and the format has risen.
echo new >new
keelfs write /new new --timeout 5m &
writer=$!
pids+=("$writer")
soon has_risen
wait "$writer"
are_intact
for node in 1 2; do
    soon is 18 metric "$node" state_format
    is 1 metric "$node" state_format_held
    is 0 metric "$node" delegations
    soon has_snapshot "$node"
done

# With all members, only the hold keeps the format.
served node-3 --data stored/node-3
soon is 18 metric 3 state_format
soon has_snapshot 3
is 18 metric 1 state_format

keelfs member release-format
newest=$(metric 1 state_format_supported)
for node in 1 2 3; do
    soon is "$newest" metric "$node" state_format
done
are_intact
keelfs check --data
