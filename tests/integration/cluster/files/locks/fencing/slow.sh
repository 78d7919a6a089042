# A write over a slow link completes, although a failing command of `keelfs lock` raises barriers all the time.
# needs: namespaces tc

# A node runs in a network of its own.
private_network
"${IN_NETWORK[@]}" keelfs init --data data --address "$KEELFS_NODES"
"${IN_NETWORK[@]}" keelfs serve --data data 2>node.log &
pids+=($!)
soon "${IN_NETWORK[@]}" keelfs lock /l -- true

# The link becomes slow, and the barriers begin.
"${IN_NETWORK[@]}" tc qdisc add dev lo root tbf rate 2mbit burst 16k latency 10ms
while [ "$SECONDS" -lt 300 ]; do
    "${IN_NETWORK[@]}" keelfs lock /l -- false || sleep 0.2
done &
pids+=($!)

# This write travels for two seconds.
head -c 512K /dev/urandom >large
"${IN_NETWORK[@]}" keelfs write /large large
"${IN_NETWORK[@]}" tc qdisc delete dev lo root
"${IN_NETWORK[@]}" keelfs read /large | cmp large
