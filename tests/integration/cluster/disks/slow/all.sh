# Each sync of every node takes a second, which is longer than a lease and than an election timeout.
for node in 1 2 3; do
    delay_syncs $node 1s
done
for _ in {1..5}; do echo line; done >>mnt1/logs/log &
read_beside $! 'five writes on slow disks' 45 120

keelfs cluster kill leader
echo elected | keelfs write /after --node "$NODE1,$NODE2,$NODE3" --timeout 2m
