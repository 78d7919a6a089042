# A path through a mount gets no change that the mount would refuse.
# needs: root mounts

# The other user below needs a certificate.
cp -r cluster/keys/client keys
chown -R 1234 keys
export KEELFS_TLS=$PWD/keys

mkdir -p mnt1/{d,empty} ro
echo old | tee mnt1/f mnt1/d/f
keelfs snapshot create s
keelfs backup /d --to d.tar
top=$PWD

# refuses_all WHY PREFIX…: the prefix runs keelfs at the top of the tree, where it may only read.
refuses_all() {
    local why=$1 words
    shift
    while read -r -a words; do
        refused "$why" "$@" "${words[@]}" </dev/null
    done <<END
write f
write new
cas new 0
ttl f 1h
mkdir new
mkdir -p new/below
rm f
rm -d empty
rm -r d
mv f /new
mv /f new
mv /f d
lock new -- true
lock /f --publish new=x -- true
txn --write f=-
txn --rm f
txn --mv f=/new
txn --mv /f=new
restore $top/d.tar empty
restore $top/d.tar d --replace
snapshot restore s f --replace
snapshot restore s /f --to new
END
    is '' keelfs snapshot diff s

    # These change nothing.
    is old "$@" read f
    is none "$@" ttl f
    "$@" mkdir -p d
    "$@" lock f -- true
    "$@" txn --if new=0
    "$@" restore "$top/d.tar" empty --dry-run
    "$@" snapshot restore s /f --to new --dry-run

    # Only the certificate restricts a path of the tree.
    "$@" mkdir /new
    "$@" rm -r /new
}

mount --bind -o ro mnt1 ro
mounts+=("$top/ro")
refuses_all 'read-only' env -C ro keelfs
refused 'the path in the tree, /f; if you have several clusters, also give --node' keelfs rm ro/f

chmod 755 .
chmod 644 d.tar
cp "$(readlink -f bin/keelfs)" bin/for-users
as_user() { env -C mnt1 setpriv --reuid 1234 --regid 1234 --clear-groups "$top/bin/for-users" "$@"; }
refuses_all 'permission denied' as_user

# A user's directory contains a directory of root.
mkdir -p mnt1/home/{own/of-root,other}
touch mnt1/home/own/{first,of-root/f} mnt1/writable
chown 1234 mnt1/home mnt1/home/{own,other} mnt1/writable
keelfs snapshot create t
refused home/own/of-root as_user rm -r home/own
refused home/own/of-root as_user restore "$top/d.tar" home/own --replace
refused home/own/of-root as_user mv home/own/of-root home/other
refused 'permission denied' as_user snapshot restore t writable --replace
is '' keelfs snapshot diff t

# A sticky directory protects root's file, also below the named path.
mkdir -p mnt1/home/sticky/tmp
chmod 1777 mnt1/home/sticky/tmp
touch mnt1/home/sticky/tmp/f
chown 1234 mnt1/home/sticky
refused 'not permitted' as_user rm -r home/sticky
test -e mnt1/home/sticky/tmp/f

# What the shell allows is allowed.
as_user write writable /dev/null
as_user snapshot restore t home/own/first --replace
as_user mv home/own/of-root home/own/renamed
as_user mv home/own/first home/other
ln -s ../../d mnt1/home/other/link
mkdir mnt1/home/other/empty-of-root
as_user rm -r home/other/link
as_user rm -r home/other
