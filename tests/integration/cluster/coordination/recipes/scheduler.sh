# Records its fencing token until it is killed, even after a request to end.
# shellcheck shell=sh
trap '' TERM
while sleep 0.1; do
    echo "$KEELFS_LOCK_TOKEN" >>"$MACHINES/tokens"
done
