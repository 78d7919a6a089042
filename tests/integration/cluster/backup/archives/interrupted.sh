# SIGTERM ends a restore that waits for its archive, and the restore removes what it has unpacked.
# needs: root

head -c 4M /dev/urandom >mnt1/large
keelfs backup --to full.tar

# The archive stops in the middle of a file, and its pipe stays open.
mkfifo pipe
keelfs restore pipe /copy 2>restore.log &
restore=$!
pids+=("$restore")
exec 3>pipe
head -c 3M full.tar >&3
soon sh -c 'ls mnt1/.keelfs-restore-*/large'

# Only the original file remains.
kill "$restore"
soon grep 'interrupted; /copy was not changed' restore.log
is large ls -A mnt1
