# At 2 Mbit/s, each transfer takes longer than its time limit. None fails, and no data is sent twice.
# needs: namespaces tc

private_network
"${IN_NETWORK[@]}" keelfs init --data data --address "$NODE1"
"${IN_NETWORK[@]}" keelfs serve --data data 2>node.log &
pids+=($!)
soon "${IN_NETWORK[@]}" keelfs mkdir -p /ready
head -c 4M /dev/urandom >large
tar -cf large.tar large

"${IN_NETWORK[@]}" tc qdisc add dev lo root tbf rate 2mbit burst 16k latency 100ms
"${IN_NETWORK[@]}" keelfs restore large.tar /restored --timeout 12s
says keelfs_written_bytes_total "${IN_NETWORK[@]}" keelfs metrics
grep -x "keelfs_written_bytes_total $((4 << 20)).0" said
"${IN_NETWORK[@]}" keelfs read /restored/large --timeout 12s | cmp large
