# needs: root mounts
mount -t tmpfs -o size=2G tmpfs disk-b
mount -t tmpfs -o size=2G tmpfs disk-w
set_up

# shrink NAME: leaves the disk no space beyond what its node has allocated.
shrink() {
    local used
    used=$(df --output=used "disk-$1" | tail -n 1)
    mount -o "remount,size=$((used + 4096))k" "disk-$1"
}

# A data node is away, and the witness fills. With write-behind too, the write itself gets the error.
mounted behind "$NODE2" -o write-behind
crash b
write_marked kept
soon shrink w
soon says 'and has only' keelfs status
has_said 'keelfs member remove 2 3'
refused 'No space left' dd if=/dev/zero of=behind/large bs=1M count=1000
has_said 'error writing'
keelfs sync behind/large
are_intact old kept
flock mnt/old mv mnt/kept mnt/moved
mv mnt/moved mnt/kept

rm mnt/old

# The data node catches up from the full witness.
crash a
start b
are_intact kept

# The data nodes write more than the witness can accept. The witness frees its space nevertheless, and catches up.
start a
soon dd if=/dev/zero of=mnt/more bs=1M count=150
soon lacks w kept
mount -o remount,size=2G disk-w
soon is 0 field w lag

# The disk of a data node is full. The witness keeps what that node lacks, until it has space again.
soon shrink b
until is True field b storage_full && has_reached b lag 20; do
    dd if=/dev/zero of=mnt/more bs=1M count=32 oflag=append conv=notrunc
done
write_marked late
purge_on w
says 'for node 2' keelfs status
has_said 'the next failure of a node stops the cluster'
soon says 'keelfs_nodes_may_fail 0' keelfs metrics --node "$NODE2"
refused 'first let node 2 catch up' keelfs member remove 3
stores w late
mount -o remount,size=2G disk-b
soon lacks w late
crash a
are_intact kept late
