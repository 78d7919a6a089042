# A read-only mount with `notify` refuses all changes, also through a writable bind mount.
# needs: namespaces

# in_bind_mount COMMAND…: needs a mount namespace of its own.
in_bind_mount() {
    mount --bind ro bind
    mount -o remount,bind,rw bind
    env -C bind "$@"
}
export -f in_bind_mount

# is_read_only COMMAND…
is_read_only() {
    refused Read-only unshare --mount bash -ec 'in_bind_mount "$@"' bash "$@"
}

echo good >mnt1/f
mounted ro "$NODE1" -o ro,notify
mkdir bind

is_read_only sh -c 'echo x >f'
is_read_only rm f
is_read_only mv f g
is_read_only ln f g
is_read_only chmod 0 f
is_read_only mkdir d
is_read_only sh -c ': >g'
is_read_only setfattr -n user.keelfs.ttl -v 1 f

# A remount of the mount itself allows changes.
keelfs mount "$NODE1" ro -o remount,rw
echo more >>ro/f
