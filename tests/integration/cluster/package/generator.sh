# shellcheck shell=sh
# The generator runs early in the boot, when no host name can be resolved.
dpkg -i keelfs.deb
echo 'listen = "unknown-at-boot:7700"' >>/etc/keelfs/keelfs.toml
cat >>/etc/fstab <<'FSTAB'
/srv/shared/www /www none bind,_netdev
keel1:/ /patient fuse.keelfs _netdev,nofail
keel1:/ /chosen fuse.keelfs _netdev,nofail,retry=1
keel1:/ /required fuse.keelfs _netdev
FSTAB
/usr/lib/systemd/system-generators/keelfs-generator units
grep -x After=keelfs.service units/www.mount.d/keelfs.conf
with_timeout=$(grep -rl TimeoutSec units)
[ "$with_timeout" = units/patient.mount.d/keelfs.conf ]

# updatedb enters none of the mounts.
for point in /www /patient /chosen /required /srv/shared; do
    grep -Fx "InaccessiblePaths=\"-$point\"" units/plocate-updatedb.service.d/keelfs.conf
done
