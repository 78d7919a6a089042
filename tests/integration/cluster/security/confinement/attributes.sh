# An attribute of keelfs allows no change that the kernel would refuse as a system call.
# needs: namespaces

# move_conf DIRECTORY: renames DIRECTORY/conf, while mnt1/app/conf is a mount point. Needs a mount namespace of its own.
move_conf() {
    mount --bind -o ro mnt1/app/conf mnt1/app/conf
    setfattr -n user.keelfs.txn -v '[{"mv":"conf","to":"moved"}]' "$1"
}
export -f move_conf

# A transaction cannot move a mount point.
mkdir -p mnt1/{app,other}/conf
refused busy unshare --mount bash -ec 'move_conf mnt1/app'
unshare --mount bash -ec 'move_conf mnt1/other'

# Root without capabilities cannot remove another user's file from a sticky directory.
remove='[{"rm":"f"}]'
mkdir -m 1777 mnt1/tmp
touch mnt1/tmp/f
chown -R 1234 mnt1/tmp
for name in user.keelfs.txn keelfs.txn; do
    refused 'not permitted' setpriv --bounding-set -all --inh-caps -all setfattr -n "$name" -v "$remove" mnt1/tmp
done

# `ro_attributes` makes the attributes of keelfs read-only, and no others.
mounted plain "$NODE1" -o ro_attributes
attribute version plain/tmp/f
setfattr -n user.a -v b plain/tmp/f
refused 'not permitted' set_attribute ttl 1 plain/tmp/f
refused 'not permitted' set_attribute txn "$remove" plain/tmp

# The same transaction works for root on an ordinary mount.
set_attribute txn "$remove" mnt1/tmp
