# The reader's node cannot keep up with a writer.
delay_syncs 2 3s
for _ in {1..100}; do
    dd if=/dev/urandom of=mnt1/logs/log bs=1M count=2 conv=notrunc status=none
    sleep 0.1
done &
read_beside $! '200 MiB, on a lagging node' 70 400
