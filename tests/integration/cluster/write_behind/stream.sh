# A large file arrives whole, although a node is killed while several requests of the mount are in flight.
# needs: mounts

head -c 48M /dev/urandom >source
mounted behind "$NODE1,$NODE2,$NODE3" -o write-behind,timeout=5min
mkdir behind/d

has_over_16_mib() {
    [ "$(stat -c %s "$1")" -gt $((16 << 20)) ]
}

# One of these nodes leads, and one serves the mount.
for node in 1 2 3; do
    touch "behind/d/$node"
    dd if=source of="behind/d/$node" bs=1M oflag=append conv=notrunc,fsync &
    writer=$!
    until has_over_16_mib "behind/d/$node"; do
        kill -0 "$writer" || break
    done
    keelfs cluster kill "$node"
    wait "$writer"
    keelfs cluster restart "$node"
    keelfs read "/d/$node" | cmp - source
done
