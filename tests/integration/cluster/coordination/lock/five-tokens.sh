# Appends the lock's token to the file `tokens` for half a second.
# shellcheck shell=sh

for _ in 1 2 3 4 5; do
    echo "$KEELFS_LOCK_TOKEN" >>tokens
    sleep 0.1
done
