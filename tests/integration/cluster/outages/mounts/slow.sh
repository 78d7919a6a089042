# A mount on a slow link loses nothing while another client waits for its file.
# needs: namespaces python3 tc

# A node and a mount run in a network of their own.
private_network
"${IN_NETWORK[@]}" keelfs init --data data --address "$NODE1"
"${IN_NETWORK[@]}" keelfs serve --data data 2>node.log &
pids+=($!)
mkdir away
mounts+=("$PWD/away")
"${IN_NETWORK[@]}" keelfs mount "$NODE1" away --background --log away.log -o write-behind=10s,timeout=2min

# At this rate, one entry travels for longer than the mount may be silent.
"${IN_NETWORK[@]}" tc qdisc add dev lo root tbf rate 512kbit burst 16k latency 100ms
python3 "$SOURCES/outages/mounts/queue_large_write.py"
says 1000100 "${IN_NETWORK[@]}" keelfs stat /large --timeout 2min
keelfs sync away
