# shellcheck shell=bash
# docs/disks.md, "Moving to a larger disk". Like the shell of an operator, this one continues after an error.
move() {
    sh -c "${PROCEDURE/\/mnt\/large//srv/large}"
}

head -c 2000000 /dev/urandom >precious
cp precious /srv/shared
mkdir /srv/large

# The disk is not mounted, or would be missing after a boot.
refused 'not a mountpoint' move
mount -t tmpfs -o size=1M tmpfs /srv/large
exits_with 1 move
is '' ls /srv/large
echo 'tmpfs /srv/large tmpfs defaults 0 0' >>/etc/fstab

# The copy fails. The node starts with its old data, and the next attempt does not use the incomplete copy.
refused 'No space left' move
systemctl start keelfs
refused 'File exists' move
rm -r /srv/large/keelfs-data

mount -o remount,size=1G /srv/large
says 'the node has moved' move
is "$(stat -c %a /var/lib/keelfs)" stat -c %a /srv/large/keelfs-data
exits_with 78 keelfs serve --data /var/lib/keelfs

# A stale directory must not replace the one of the settings.
touch /var/lib/keelfs/identity.toml
refused 'data = "/srv/large/keelfs-data"' move
no_match 'File exists' said
rm -r /var/lib/keelfs
keelfs cat /precious | cmp - precious
touch /srv/shared/new

says '/srv/large/keelfs-data is kept' dpkg --purge keelfs
