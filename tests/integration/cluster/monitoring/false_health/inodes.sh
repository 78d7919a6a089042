# Other programs use up the inodes of a node's disk.
# needs: root mounts

mkdir disk
mount -t tmpfs -o size=2G,nr_inodes=100 tmpfs disk
trap 'end_mounts_and_processes; umount --lazy disk' EXIT
export KEELFS_NODES=$NODE2
keelfs init --data disk/data --address "$NODE2"
served node --data disk/data
node=$!
soon says healthy keelfs status --check

exits_with 1 touch disk/other-{1..100}
refused 'has no free inode' keelfs status --check
no_match 'delete files' said
exits_with 5 keelfs status --wait 0
refused 'has no free inode' keelfs doctor --data disk/data
has_said 'no space left on device'

# More than the active segment and the reserve can take.
truncate --size 300M large
refused 'space' keelfs write /large <large
kill -0 "$node"

rm disk/other-*
soon says healthy keelfs status --check
echo small | keelfs write /small

# The same if only a follower lacks inodes. The leader needs that follower for a majority.
keelfs join --data second --address "$NODE3"
served second --data second
soon keelfs member lead 2
exits_with 1 touch disk/other-{1..100}
refused 'space' keelfs write /large <large
kill -0 "$node"
