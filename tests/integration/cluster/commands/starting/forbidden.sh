# fusermount3 refuses to mount on hugetlbfs, as it does on /mnt/c of WSL2.
# needs: root mounts unshare setpriv fusermount3

if ! grep -w hugetlbfs /proc/filesystems; then
    echo 'SKIPPED: this kernel has no hugetlbfs' >&2
    exit
fi

as_user() {
    refused 'only root can use' keelfs cluster start --mount 1=windows/mnt -o allow_dev
    exits_with 1 follow 'mount without the saved options' 2>next
    mv next said
    follow 'mount on another file system' >started
    point=$(grep -o '/mnt/tmp[^ ]*' started | tail -n 1)
    echo hello >"$point/note"
    is hello keelfs read /note
    keelfs cluster stop
}

# The user may have no access to the device, the program, or the directory of the test.
as_root() {
    mount -t tmpfs tmpfs own
    mknod -m 666 own/fuse c 10 229
    mount --bind own/fuse /dev/fuse
    mkdir own/cluster own/windows
    touch own/keelfs
    mount --bind cluster own/cluster
    mount --bind "$(command -v keelfs)" own/keelfs
    mount -t hugetlbfs -o mode=777 none own/windows
    mount --rbind own /mnt
    cd /mnt || exit
    PATH=/mnt:$PATH TMPDIR=/mnt setpriv --reuid 65534 --regid 65534 --clear-groups bash -euxo pipefail -c "$(declare -f); as_user"
}

keelfs cluster stop
chown -R 65534 cluster
mkdir own
unshare --mount --pid --fork --kill-child --mount-proc bash -euxo pipefail -c "$(declare -f); as_root"
