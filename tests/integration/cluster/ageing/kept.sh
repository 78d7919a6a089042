# shellcheck shell=bash
keelfs cluster stop
KEELFS_REWRITE=off keelfs cluster start
head -c 512K /dev/urandom | keelfs write /trimmed
truncate -s 10 mnt1/trimmed
keelfs snapshot create worn
truncate -s 0 mnt1/trimmed
says 512K keelfs snapshot list
soon has_metric tree_snapshots_disk_bytes -eq $((512 << 10))
