# shellcheck shell=sh
# An upgrade and `doctor` name the lines of fstab that a boot would refuse, and no others.
cat >/etc/fstab <<FSTAB
$(hostname):/www /second fuse.keelfs _netdev,tls=/etc/keelfs/keys
$(hostname):/www /chosen fuse.keelfs _netdev,tls=/etc/keelfs/keys,nosharecache
/srv/shared/www /bound none bind,_netdev
127.0.0.1:1:/ /masked fuse.keelfs _netdev,umask=077
FSTAB
dpkg -i keelfs.deb >upgrade.out 2>&1
if keelfs doctor >doctor.out 2>&1; then
    exit 1
fi
for said in upgrade.out doctor.out; do
    cat "$said" >&2
    grep -F 'the next mount of /second will fail: /srv/shared shows the same files' "$said"
    grep -F "the next mount of /masked will fail: the mount option 'umask=077'" "$said"
    [ "$(grep -c 'will fail' "$said")" = 2 ]
done
for point in /masked /second; do
    if keelfs reboot 2>reboot.out; then
        exit 1
    fi
    grep -F "cannot reboot safely: the next mount of $point will fail" reboot.out
    sed -i "\\| $point |d" /etc/fstab
done
rm /etc/fstab

# The node could not start with this option, so an upgrade does not stop it.
cp /etc/keelfs/keelfs.toml settings.toml
sed -i -e '/^options/d' -e '/^mount /d' -e '1i options = ["umask=022"]' /etc/keelfs/keelfs.toml
if keelfs systemd restart 2>restart.out; then
    exit 1
fi
grep "the node keeps running the previous program.*'umask=022'" restart.out
cp settings.toml /etc/keelfs/keelfs.toml
