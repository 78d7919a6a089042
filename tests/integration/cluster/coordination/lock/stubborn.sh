# Ignores SIGTERM, while a child process prints the lock's token again and again, and appends it to the file `tokens`.
# shellcheck shell=sh

trap '' TERM
for _ in $(seq 3000); do
    echo "$KEELFS_LOCK_TOKEN" | tee -a tokens
    sleep 0.05
done &
wait
