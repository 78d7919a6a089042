# A mount with the option `bg` resolves the node's host name at each attempt. The test provides a mount namespace.
# shellcheck shell=sh

# At the first attempt, no host name is known.
mount --bind "$DIR/hosts" /etc/hosts
mount --bind "$DIR/nsswitch.conf" /etc/nsswitch.conf
"$KEELFS" "keel-one:$PORT:/" "$DIR/m" -o bg
if mountpoint "$DIR/m"; then
    exit 9
fi

# The name becomes known.
echo '127.0.0.1 keel-one' >>/etc/hosts
until mountpoint "$DIR/m"; do
    sleep 0.1
done
umount "$DIR/m"
