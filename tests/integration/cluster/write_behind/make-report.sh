#!/bin/sh
# The program that the cron job of recipe.sh runs. It writes a report in many pieces, into a directory named after the mount.

for n in $(seq 99); do
    echo "$n" >>"$MOUNT/$MOUNT/report"
done
if [ -n "${PROCESS_TO_KILL-}" ]; then
    kill -KILL "$PROCESS_TO_KILL"
fi
