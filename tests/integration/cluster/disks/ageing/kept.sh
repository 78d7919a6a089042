# The size of a snapshot includes the dead data that the snapshot keeps on the disk.
# needs: root

# Without rewriting, a file of 10 bytes keeps the whole write of 512 KiB.
keelfs cluster stop
KEELFS_REWRITE=off keelfs cluster start
head -c 512K /dev/urandom | keelfs write /trimmed
truncate -s 10 mnt1/trimmed

# Only the snapshot needs that data now.
keelfs snapshot create worn
truncate -s 0 mnt1/trimmed
says 512K keelfs snapshot list
soon has_metric tree_snapshots_disk_bytes -eq $((512 << 10))
