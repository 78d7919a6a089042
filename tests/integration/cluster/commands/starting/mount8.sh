# mount(8) repeats a line of fstab and remounts it, and containers try to pass a second mount on to the machine.
# needs: root mounts unshare

has_flag() {
    findmnt --noheadings --output VFS-OPTIONS shared | grep -w "$1"
}

# in_container VOLUME COMMAND…: the command has its own network, and lacks the machine's mount unless VOLUME is `shared`.
in_container() {
    # shellcheck disable=SC2016 # for the inner shell
    unshare --net --mount --propagation unchanged sh -ec '[ "$0" = shared ] || umount -ci "$PWD/shared"; exec "$@"' "$@"
}

on_machine() {
    umount --all --lazy --no-canonicalize --internal-only --types fuse.keelfs || true
    mount --bind helpers /sbin
    mount -t tmpfs tmpfs /var/log
    mount -t tmpfs tmpfs /run
    touch fstab
    mount --bind fstab /etc/fstab

    # The kernel's table has another source than fstab, so mount(8) calls keelfs each time.
    echo "$NODE1:/ $PWD/shared fuse.keelfs _netdev,fsname=name,soft,snapshots=all 0 0" >fstab
    mount --all
    mount --all
    is name findmnt --noheadings --output SOURCE shared
    refused 'another process' mount -o ro shared
    refused 'another process' mount -t fuse.keelfs -o fsname=name,soft,snapshots=all "$NODE1:/www" shared

    # An option takes effect, or the remount fails and changes nothing.
    is '' mount -o remount shared
    is '' mount -o remount,noexec,consistency=strict,retry=9 shared
    has_flag noexec
    for option in snapshots=off hard memory=64M noallow_other tls=/keys; do
        refused "cannot change to $option;" mount -o "remount,ro,$option" shared
    done
    has_flag rw

    # So it does for an option that was removed from the line, unless it is given again.
    echo "$NODE1:/ $PWD/shared/ fuse.keelfs fsname=name,soft 0 0" >fstab
    refused 'cannot drop snapshots=all,' mount -o remount,ro shared
    has_flag rw
    is '' mount -o remount,noexec,snapshots=all shared

    # Without the line, mount(8) repeats the options of the kernel's table.
    : >fstab
    refused 'cannot change to allow_suid;' mount -o remount,allow_suid shared
    is '' mount -o remount,ro,exec,soft shared
    has_flag ro
    exits_with 1 has_flag noexec

    # With --at-once, the second mount needs no route to the node.
    mount --bind --make-shared passed passed
    local id
    id=$(sed -n 's/^cluster = "\(.*\)"/\1/p' cluster/cluster.toml)
    local second=(keelfs mount "$NODE1:/www" passed/www --cluster "$id" --at-once --background)
    for volume in shared none; do
        refused "$PWD/shared shows the same files" in_container "$volume" "${second[@]}"
    done

    # The option of either mount is enough.
    unmounted shared
    mount -t fuse.keelfs -o nosharecache "$NODE1:/" shared
    in_container shared "${second[@]}"
}

mkdir -p helpers shared passed/www
ln -s "$(command -v keelfs)" helpers/mount.fuse.keelfs
keelfs mkdir /www
unshare --mount --pid --fork --kill-child --mount-proc bash -euxo pipefail -c "$(declare -f); on_machine"
