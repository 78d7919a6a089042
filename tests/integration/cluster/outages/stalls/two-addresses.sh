# The name of each node has an IPv4 address that drops all packets, and an IPv6 address that works.
# needs: namespaces

private_network
"${IN_NETWORK[@]}" ip link add near type veth peer far
"${IN_NETWORK[@]}" ip address add 10.9.0.1/24 dev near
"${IN_NETWORK[@]}" ip link set near up
"${IN_NETWORK[@]}" ip link set far up
"${IN_NETWORK[@]}" ip neighbour add 10.9.0.99 lladdr 02:00:00:00:00:99 dev near
printf '%s keel1 keel2 keel3\n' 10.9.0.99 ::1 >hosts
export RESOLV_MULTI=on
"${IN_NETWORK[@]}" unshare --mount sh -ec 'mount --bind hosts /etc/hosts; exec sleep 600' &
pids+=($!)
soon grep -q sleep "/proc/$!/comm"
inside=(nsenter --net --mount --target $! env --chdir "$PWD")

# The nodes find each other.
keelfs keys create authority
members=(--member "1=keel1:7701" --member "2=keel2:7702" --member "3=keel3:7703")
cluster=$(</proc/sys/kernel/random/uuid)
for node in 1 2 3; do
    keelfs keys node authority "keys$node"
    keelfs init --data "data$node" --cluster "$cluster" --node "$node" "${members[@]}"
    "${inside[@]}" keelfs serve --data "data$node" --tls "keys$node" 2>"node$node.log" &
    pids+=($!)
done
export KEELFS_NODES=keel1:7701 KEELFS_TLS=$PWD/keys1
soon says 'healthy; 1 more' "${inside[@]}" keelfs status

# So does a mount, and a command that gets its addresses from the mount.
mkdir named
"${inside[@]}" keelfs mount keel2:7702 named 2>mount.log &
pids+=($!)
soon "${inside[@]}" mountpoint named
"${inside[@]}" cp hosts named/file
"${inside[@]}" env -u KEELFS_NODES --chdir named keelfs read file | cmp hosts
