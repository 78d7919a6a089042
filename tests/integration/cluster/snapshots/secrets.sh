# A snapshot reveals no file of another user, and nothing outside the directory of a scoped certificate.
# needs: root mounts

# as_user ID COMMAND…
as_user() {
    setpriv --reuid "$1" --regid "$1" --clear-groups "${@:2}"
}

# The snapshot is taken of three directories, an ephemeral secret, a privileged program and a device.
export KEELFS_TLS=$PWD/cluster/keys/client
chmod 755 .
mkdir mnt1/{home,team,outside}
chown 1 mnt1/home
for directory in home team outside; do
    echo "$directory" >"mnt1/$directory/f"
done
echo secret >mnt1/team/token
set_attribute ephemeral session mnt1/team/token
install -m 6755 /bin/true mnt1/program
setfattr -n security.capability -v 0x0100000200200000000000000000000000000000 mnt1/program
mknod mnt1/device c 1 3
keelfs snapshot create s

# Afterwards, a file becomes private, and the secret is removed.
chmod 600 mnt1/home/f
rm mnt1/team/token

# The snapshot has neither the privileges, nor the device, nor the secret.
is 755 stat -c %a mnt1/.snapshots/s/program
is '' getfattr -m- mnt1/.snapshots/s/program
test ! -e mnt1/.snapshots/s/device
is f ls mnt1/team/.snapshots/s
refused 'no such' keelfs snapshot restore s /team/token
refused neither keelfs history /team/token

# The history of a file skips a snapshot that was taken while the file was ephemeral.
set_attribute ephemeral session mnt1/home/f
keelfs snapshot create gap
setfattr -x keelfs.ephemeral mnt1/home/f
keelfs history /home/f | is 3 wc -l
keelfs snapshot delete gap

# With `snapshots=owner`, the owner of a directory reads its snapshots. Other users and former owners do not.
is home as_user 1 cat mnt1/home/.snapshots/s/f
refused denied as_user 2 cat mnt1/home/.snapshots/s/f
refused denied as_user 2 cat mnt1/.snapshots/s/home/f
chown 2 mnt1/home
refused denied as_user 1 cat mnt1/home/.snapshots/s/f

# A mount option opens the snapshots to all users, or hides them.
mounted all "$NODE1" -o snapshots=all
is home as_user 3 cat all/home/.snapshots/s/f
mounted off "$NODE1" -o snapshots=off
test ! -e off/.snapshots

# A scoped certificate and a mount of a subdirectory do not see the past of a directory that was moved in from outside.
keelfs keys client cluster/keys/authority key --path /team
mounted team "$NODE1" --tls key -o snapshots=root
mounted sub "$NODE1:/team" -o snapshots=root
mv mnt1/outside mnt1/team/moved
rm mnt1/team/f
is s ls mnt1/team/moved/.snapshots
for mount in team sub; do
    is f ls "$mount/.snapshots/s"
    is team cat "$mount/.snapshots/s/f"
    test ! -e "$mount/moved/.snapshots"
done
is $'removed\t/f\ncreated\t/moved' keelfs snapshot diff s --tls key

# A scoped certificate cannot manage snapshots, but it can restore and save its own directory.
refused 'not scoped' keelfs snapshot create t --tls key
refused 'not scoped' keelfs snapshot delete s --tls key
refused 'not scoped' keelfs snapshot schedule h --every 1h --keep 1 --tls key
refused 'not scoped' keelfs snapshot limit 1 --tls key
# It cannot tell the file that was moved in from one that the snapshot has omitted.
refused 'would delete /moved,' keelfs snapshot restore s / --replace --tls key
keelfs snapshot restore s / --replace --delete-expiring --tls key
is f ls mnt1/team
keelfs backup --snapshot s --tls key | is $'./\n./f' tar -t

# A new directory at the same path does not inherit the snapshots.
rm -r mnt1/team
mkdir mnt1/team
is 'no snapshots' keelfs snapshot list --tls key
test ! -e team/.snapshots
test ! -e sub/.snapshots
