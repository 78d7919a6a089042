# Mounts with an option that causes a warning, and unmounts. The test provides a mount namespace.
# shellcheck shell=sh

# The test's directories replace those of the journal, of log files and of syslog.
mount --bind "$DIR/run" /run
mount --bind "$DIR/log" /var/log
mount --bind "$DIR/dev" /dev

"$KEELFS" mount "$NODE" "$DIR/m" -o strictatime --background
"$KEELFS" umount "$DIR/m"
