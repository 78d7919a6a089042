# shellcheck shell=bash
# In a network of its own, a body travels for two seconds, while a failing command raises barriers all the time.
unshare --net sleep 300 &
network=$!
pids+=("$network")
soon grep -q sleep /proc/$network/comm
inside=(nsenter --net --target "$network")
"${inside[@]}" ip link set lo up mtu 1500
"${inside[@]}" keelfs init --data data --address "$KEELFS_NODES"
"${inside[@]}" keelfs serve --data data 2>node.log &
pids+=($!)
soon "${inside[@]}" keelfs lock /l -- true

"${inside[@]}" tc qdisc add dev lo root tbf rate 2mbit burst 16k latency 10ms
while [ $SECONDS -lt 300 ]; do
    "${inside[@]}" keelfs lock /l -- false || sleep 0.2
done &
pids+=($!)

head -c 512K /dev/urandom >large
"${inside[@]}" keelfs write /large large
"${inside[@]}" tc qdisc delete dev lo root
"${inside[@]}" keelfs read /large | cmp large
