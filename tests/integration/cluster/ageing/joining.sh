# shellcheck shell=bash disable=SC2154
unshare --net sleep 600 &
network=$!
pids+=("$network")
soon grep -q sleep /proc/$network/comm
inside=(nsenter --net --target "$network")
"${inside[@]}" ip link set lo up mtu 1500
"${inside[@]}" keelfs init --data first --address "$at1"
"${inside[@]}" keelfs serve --data first 2>first.log &
pids+=($!)
head -c 24M /dev/urandom | "${inside[@]}" keelfs write /large

# The writer shares the link of 3 MB/s, and takes half of what is left for the new node.
"${inside[@]}" keelfs join --data second --address "$at2"
"${inside[@]}" tc qdisc add dev lo root tbf rate 24mbit burst 32k latency 50ms
number=0
until [ -e stop ]; do
    number=$((number + 1))
    head -c 500K /dev/urandom | "${inside[@]}" keelfs write "/$number" --timeout 2min &
    sleep 0.5
    wait $!
done >/dev/null 2>&1 &
writer=$!
pids+=("$writer")
"${inside[@]}" keelfs serve --data second 2>second.log &
pids+=($!)
soon says ' s left' "${inside[@]}" keelfs status
"${inside[@]}" keelfs status --node "$at2"
# A voter that lacks data would delay all changes.
"${inside[@]}" keelfs member list >members
if "${inside[@]}" keelfs status | grep 'catching up'; then
    grep learner members
fi
soon says follower "${inside[@]}" keelfs status
touch stop
wait "$writer"
"${inside[@]}" keelfs check --data --timeout 2min
