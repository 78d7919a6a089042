# The first address of keel2 leads to keel1, as behind a router that forwards the port to one machine.
# needs: namespaces

private_network
printf '%s\n' '127.0.0.1 keel1' '127.0.0.1 keel2' '::1 keel2' >hosts
export RESOLV_MULTI=on
"${IN_NETWORK[@]}" unshare --mount sh -ec 'mount --bind hosts /etc/hosts; exec sleep 600' &
pids+=($!)
soon grep -q sleep "/proc/$!/comm"
inside=(nsenter --net --mount --target $! env --chdir "$PWD")

keelfs keys create authority
cluster=$(</proc/sys/kernel/random/uuid)
listen=([1]=127.0.0.1:7700 [2]='[::1]:7700')
for node in 1 2; do
    keelfs keys node authority "keys$node"
    keelfs init --data "data$node" --cluster "$cluster" --node "$node" --member 1=keel1 --member 2=keel2
    "${inside[@]}" keelfs serve --data "data$node" --tls "keys$node" --listen "${listen[node]}" 2>"node$node.log" &
    pids+=($!)
done

# The nodes find each other, and a command finds both.
export KEELFS_NODES=keel1 KEELFS_TLS=$PWD/keys1
soon says healthy "${inside[@]}" keelfs status
"${inside[@]}" keelfs check
