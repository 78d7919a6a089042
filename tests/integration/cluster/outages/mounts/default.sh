# Without options, a mount waits for the majority, and the commands that manage it still end.

# A start script asks for its file, and waits for much longer than the mount's timeout.
echo precious >mnt1/config
keelfs member lead 1
keelfs cluster kill 2 3
soon refused 'no majority' keelfs ls / --timeout 1s
([ -e mnt1/config ] || touch missing) &
script=$!
soon grep -q 'waits for a majority' cluster/mount-1.log
refused 'mnt1 does not respond' keelfs doctor
exits_with 5 keelfs update mnt1/config -- cat
# By now, the leader knows the space of no other disk. That must not look like a full disk.
[ "$(stat --file-system --format %a mnt1)" -gt 0 ]
kill -0 "$script"
keelfs cluster restart 2 3
wait "$script"
test ! -e missing

# The cluster stops while a program waits in its mount, even for a user who works there.
mounted idle "$NODE1" -o timeout=1s
mkdir mnt1/work
top=$PWD
cd mnt1/work || exit
keelfs cluster kill 2 3
soon exits_with 124 timeout 2 cat ../config
cat ../config &
reader=$!
keelfs umount "$top/idle"
keelfs cluster stop
exits_with 1 wait "$reader"
cd "$top" || exit
