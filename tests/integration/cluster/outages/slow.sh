# shellcheck shell=bash disable=SC2154
# In a network of its own, one entry travels for longer than its mount may be silent.
unshare --net sleep 300 &
network=$!
pids+=("$network")
soon grep -q sleep /proc/$network/comm
inside=(nsenter --net --target "$network")
"${inside[@]}" ip link set lo up mtu 1500
"${inside[@]}" keelfs init --data data --address "$at1"
"${inside[@]}" keelfs serve --data data 2>node.log &
pids+=($!)
mkdir away
mounts+=("$PWD/away")
"${inside[@]}" keelfs mount "$at1" away --background --log away.log -o write-behind=10s,timeout=2min

"${inside[@]}" tc qdisc add dev lo root tbf rate 512kbit burst 16k latency 100ms
python3 - <<'END'
with open("away/large", "wb", buffering=0) as file:
    for size in [1] * 100 + [1_000_000]:
        file.write(bytes(size))
END
says 1000100 "${inside[@]}" keelfs stat /large --timeout 2min
sync away
