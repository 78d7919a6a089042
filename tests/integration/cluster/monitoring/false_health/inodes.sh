# Other programs use up the inodes of a node's disk.
# needs: root mounts

count_snapshots() {
    keelfs snapshot list | grep -c '^often-'
}

# fills_and_decides LOG: uses up space that has become free in the log. True once the leader with this LOG has decided about the snapshots.
fills_and_decides() {
    head -c 4M /dev/zero | keelfs write "/filler-$RANDOM" || true
    grep -E 'keeping the scheduled snapshots.*no free inode|deleting the oldest' "$1"
}

# keeps_snapshots LOG: the leader with this LOG asks the nodes about their disks, and then deletes no snapshot.
keeps_snapshots() {
    soon fills_and_decides "$1"
    no_match 'deleting the oldest' "$1"
    # The leader must ask itself without a connection, which it would refuse with this warning.
    no_match 'claims to be node' "$1"
    is 2 count_snapshots
}

mkdir disk
mount -t tmpfs -o size=2G,nr_inodes=100 tmpfs disk
trap 'end_mounts_and_processes; umount --lazy disk' EXIT
export KEELFS_NODES=$NODE2
keelfs init --data disk/data --address "$NODE2"
served node --data disk/data
node=$!
soon says healthy keelfs status --check

# An older scheduled snapshot keeps a deleted file, which the cluster would give up for lack of space.
head -c 8M /dev/urandom | keelfs write /deleted
keelfs snapshot schedule often --every 1h --keep 9
soon says often- keelfs snapshot list
keelfs rm /deleted
keelfs snapshot schedule often --off
keelfs snapshot schedule often --every 1h --keep 9
soon is 2 count_snapshots

exits_with 1 touch disk/other-{1..100}
refused 'has no free inode' keelfs status --check
no_match 'delete files' said
exits_with 5 keelfs status --wait 0
refused 'has no free inode' keelfs doctor --data disk/data
has_said 'no space left on device'

# More than the active segment and the reserve can take.
truncate --size 300M large
refused 'space' keelfs write /large <large
keeps_snapshots node.log
kill -0 "$node"

rm disk/other-*
soon says healthy keelfs status --check
echo small | keelfs write /small

# The same if only a follower lacks inodes. The leader needs that follower for a majority.
keelfs join --data second --address "$NODE3"
served second --data second
soon keelfs member lead 2
exits_with 1 touch disk/other-{1..100}
keeps_snapshots second.log
kill -0 "$node"
