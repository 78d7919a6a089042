# With its upper layer in the working directory, an overlay keeps and drops the privileges of files as on a local disk.
# The test provides a mount namespace.
# shellcheck shell=sh

set -eux

as_user() {
    setpriv --reuid 1002 --regid 1002 --clear-groups "$@"
}

# The mode and the capabilities of a file, in the overlay and in its upper layer.
has() {
    test "$(stat -c %a "$1")$(getcap "$1" | sed 's/^[^ ]*//')" = "$2"
    test "$(stat -c %a "../upper/$1")$(getcap "../upper/$1" | sed 's/^[^ ]*//')" = "$2"
}

mkdir lower upper work merged
mount -t tmpfs tmpfs lower
for name in touched owned appended truncated emptied allocated contained by-root; do
    echo content >lower/$name
    chown 5:6 lower/$name
    chmod 6777 lower/$name
done
setcap cap_net_raw=ep lower/touched
mkfifo lower/fifo
chmod 6777 lower/fifo
mount -t overlay overlay -o lowerdir=lower,upperdir=upper,workdir=work merged
cd merged

# A copy-up loses nothing, whoever causes it.
as_user touch -c touched fifo
has touched '6777 cap_net_raw=ep'
has fifo 6777
test "$(stat -c %u:%g touched)" = 5:6

# A real change of owner drops everything, also if it causes the copy-up.
chown 7 touched owned fifo
has touched 777
has owned 777
has fifo 777

# Only root can change the content and keep the bits, although the overlay makes all changes as root.
echo more >>by-root
truncate -s 2 by-root
has by-root 6777
as_user sh -c 'echo more >>appended'
has appended 777
as_user truncate -s 2 truncated
has truncated 777
as_user sh -c ': >emptied'
has emptied 777
as_user fallocate -l 100 allocated
has allocated 777
if as_user unshare --map-root-user true; then
    as_user unshare --map-root-user sh -c 'echo more >>contained'
    has contained 777
fi

# A program that takes the steps of a copy-up on a file without a name keeps nothing.
cd ../upper
python3 - <<'END'
import os, struct
for change in (lambda file: os.chown(file, 5, 6), lambda file: os.truncate(file, 0)):
    file = os.open(".", os.O_TMPFILE | os.O_RDWR)
    os.setxattr(file, "security.capability", struct.pack("<5I", 0x2000001, 1 << 13, 0, 0, 0))
    change(file)
    assert os.listxattr(file) == []
    os.chmod(file, 0o6777)
    os.chown(file, 5, 6)
    assert os.stat(file).st_mode & 0o7777 == 0o777
END
