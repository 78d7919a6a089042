# needs: root
set_up

# With the reserve.
is_small() {
    [ "$(du -sm disk-w | cut -f 1 | tee -a sizes)" -lt 716 ]
}

has_rewritten() {
    keelfs metrics --node "$NODE2" >rewritten
    keelfs metrics --node "$NODE3" >>rewritten
    grep '^keelfs_rewritten_bytes_total [1-9]' rewritten
}

for round in {1..8}; do
    dd if=/dev/zero of="mnt/large-$((round % 6))" bs=1M count=512
    dd if=/dev/urandom of="mnt/worn-$round" bs=1K count=1024
    keelfs snapshot create "round-$round"
done
soon has_rewritten
keelfs check --repair --timeout 5m
keelfs backup / | wc -c
soon is_small
[ "$(du -sm disk-b | cut -f 1)" -gt 4096 ]
lacks w old
are_intact old
