# A new node catches up over a slow link while a client writes, and `keelfs status` shows its progress.
# needs: namespaces tc

# The first node has 24 MiB of data.
private_network
"${IN_NETWORK[@]}" keelfs init --data first --address "$NODE1"
"${IN_NETWORK[@]}" keelfs serve --data first 2>first.log &
pids+=($!)
head -c 24M /dev/urandom | "${IN_NETWORK[@]}" keelfs write /large

# The writer shares the link of 3 MB/s, and takes half of what is left for the new node.
"${IN_NETWORK[@]}" keelfs join --data second --address "$NODE2"
"${IN_NETWORK[@]}" tc qdisc add dev lo root tbf rate 24mbit burst 32k latency 50ms
number=0
until [ -e stop ]; do
    number=$((number + 1))
    head -c 500K /dev/urandom | "${IN_NETWORK[@]}" keelfs write "/$number" --timeout 2min &
    sleep 0.5
    wait $!
done >/dev/null 2>&1 &
writer=$!
pids+=("$writer")

# The new node answers while it catches up.
"${IN_NETWORK[@]}" keelfs serve --data second 2>second.log &
pids+=($!)
soon says ' s left' "${IN_NETWORK[@]}" keelfs status
"${IN_NETWORK[@]}" keelfs status --node "$NODE2"

# A voter that lacks data would delay all changes.
"${IN_NETWORK[@]}" keelfs member list >members
if "${IN_NETWORK[@]}" keelfs status | grep 'catching up'; then
    grep learner members
fi

# In the end, the new node votes and has all data.
soon says follower "${IN_NETWORK[@]}" keelfs status
touch stop
wait "$writer"
"${IN_NETWORK[@]}" keelfs check --data --timeout 2min
