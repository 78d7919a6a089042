#!/bin/sh
# boot.sh DIRECTORY: mounts the files of a machine in new namespaces, and then keeps these namespaces.
files=$1

# overlay NAME LOWER MOUNT-POINT: the changes stay in memory.
overlay() {
    upper=$files/layers/$1
    mkdir "$upper" "$upper.work"
    mount -t overlay overlay -o "lowerdir=$2,upperdir=$upper,workdir=$upper.work" "$3"
}

# A new mount would ask the mounts of other tests what they show, and some of those are paused.
umount --all --lazy --no-canonicalize --internal-only --types fuse.keelfs || true

mount -t tmpfs tmpfs "$files/layers"
overlay packages /var/lib/dpkg "$files/lib/dpkg"
# scripts/check unpacks the servers that the guides need.
overlay programs "${KEELFS_UNPACKED:+$KEELFS_UNPACKED/usr:}/usr" /usr
rm -f /usr/sbin/policy-rc.d

cp -rp /etc/passwd /etc/group /etc/alternatives "$files/etc"
mount --bind "$files/etc" /etc
mount --rbind "$files/lib" /var/lib
mount --bind "$files/log" /var/log
mount --bind "$files/bin" /usr/local/bin
mount --bind "$files/srv" /srv

# This hides the sockets of the real machine.
mount -t tmpfs tmpfs /run
mkdir -p /run/systemd/system

echo "${files##*/}" >/proc/sys/kernel/hostname
touch "$files/ready"
exec sleep infinity
