# The node is healthy, but a response takes seconds. Another node would answer a test sooner.
# needs: root tc
private_network
unset KEELFS_NODES
there() { "${IN_NETWORK[@]}" keelfs "$@" --dir far; }
trap 'there cluster destroy --yes; end_mounts_and_processes' EXIT
there cluster start --nodes 3 --no-mount
head -c 2M /dev/urandom >large
there write /large <large
there check
"${IN_NETWORK[@]}" ip link set lo gso_max_segs 1
# Only packets above 1 KiB wait, as if each connection had its own queue.
"${IN_NETWORK[@]}" tc -batch - <<END
qdisc add dev lo root handle 1: htb
class add dev lo parent 1: classid 1:1 htb rate 4mbit
qdisc add dev lo parent 1:1 pfifo limit 20
filter add dev lo parent 1: protocol ip u32 match u16 0x0400 0x0400 at 2 flowid 1:1
END
"${IN_NETWORK[@]}" keelfs read /large --node 127.0.0.1:7701,127.0.0.1:7702,127.0.0.1:7703 >copy
cmp large copy
sent=$("${IN_NETWORK[@]}" tc -s class show dev lo | awk '$1 == "Sent" { print $2 }')
test "$sent" -lt 3000000
