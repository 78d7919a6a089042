# The reader's node cannot keep up with a writer.
delay_syncs 2 3s
for _ in {1..100}; do
    dd if=/dev/urandom of=mnt1/logs/log bs=1M count=2 conv=notrunc status=none
    sleep 0.1
done &
read_beside $! '200 MiB, on a lagging node' 70 400

# A client within that node reads a file that changes more often than the node catches up.
echo busy >mnt1/busy
until [ -e end ]; do
    dd if=/dev/urandom of=mnt1/logs/log bs=1M count=6 conv=notrunc status=none
    echo busy 1<>mnt1/busy
    sleep 0.5
done &
pids+=($!)
exec 8<>"/dev/tcp/127.0.0.1/$CS733_PORT2"
printf 'read busy\r\n' >&8
says CONTENTS head -n 1 <&8
touch end
wait $!
# That client has not looked for a substitute at its own address.
no_match 'which is this node' cluster/node-2.log
