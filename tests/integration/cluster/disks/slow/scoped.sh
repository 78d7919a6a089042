# Only node 2 knows that the scoped mount may read its deleted file. So the mount must wait for that node.
keelfs keys client cluster/keys/authority site-key --path /site
mounted scoped "$NODE2,$NODE1,$NODE3" --tls site-key
echo upload >scoped/deleted
exec 8<scoped/deleted
rm scoped/deleted
is upload cat /dev/fd/8

# The node gets no more entries while 20 MiB wait for its disk. A read may wait for three syncs, and after 8 s the mount
# would leave the node.
delay_syncs 2 2s
dd if=/dev/urandom of=mnt1/logs/log bs=1M count=30 status=none
for _ in {1..10}; do
    echo line >>mnt1/logs/log
    is upload cat /dev/fd/8
done
grep -q DELAYED 2.syncs
exec 8<&-
