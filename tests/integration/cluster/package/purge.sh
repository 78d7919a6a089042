# shellcheck shell=sh
# Removing the package stops the node and its mount.
pid=$(cat /var/lib/keelfs.pid)
dpkg --remove keelfs
ls /srv/shared
if findmnt /srv/shared; then
    exit 1
fi
[ ! -e "/proc/$pid/exe" ]

# Purging it deletes the settings, but neither the keys nor the data.
dpkg --purge keelfs
[ ! -e /etc/keelfs/keelfs.toml ]
[ -e /etc/keelfs/keys/key.pem ]
[ -e /var/lib/keelfs/identity.toml ]
