# Stands in for cargo: it ends when $LOG has a line about the progress of the build, or fails after a minute.
# shellcheck shell=sh

for _ in $(seq 600); do
    if grep -q building "$LOG"; then
        exit 0
    fi
    /bin/sleep 0.1
done
exit 1
