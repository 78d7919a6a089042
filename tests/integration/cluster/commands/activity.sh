# `sessions` and `top` show which mount makes the changes, and where.
# needs: mounts

export KEELFS_TLS=$PWD/cluster/keys/client
mounted busy "$NODE1" -o "write-behind,notify,tls=$KEELFS_TLS"
mkdir mnt1/app
(
    set +x
    while :; do
        head -c 64K /dev/zero | dd of=busy/app/log conv=notrunc,fsync status=none
    done
) &
pids+=($!)
release=$(keelfs --version | cut -d ' ' -f 2)

# has_row PATTERN COMMAND…
has_row() {
    "${@:2}" | grep -E -- "$1"
}

rates='[1-9][0-9.]* +[1-9][0-9.]*[KM]'
soon has_row "$rates +$release.* [a-z,-]*notify.* $HOSTNAME, .*mount $PWD/busy" keelfs sessions
soon has_row "^$HOSTNAME +mount $PWD/busy +$release.*write-behind.* $rates" keelfs top
soon has_row "^$rates +$HOSTNAME +mount $PWD/busy +/app/log" keelfs top --paths

# The idle mount has a row too, without rates.
soon has_row "^$HOSTNAME +mount $PWD/mnt1 +$release.* 0 +0B" keelfs top
keelfs status 2>&1 | no_match remount

# A scoped certificate learns nothing about other clients.
keelfs keys client cluster/keys/authority limited --path /app
for flags in --timeout=1min --paths; do
    says healthy keelfs top $flags --tls limited
    no_match -e busy -e /app said
done
