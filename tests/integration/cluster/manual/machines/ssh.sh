#!/bin/sh
# ssh [root@]HOST COMMAND…: runs the command in the namespaces of that machine.
host=${1#root@}
shift
pid=$(cat "$MACHINES/$host/pid")
exec nsenter --target "$pid" --mount --net --uts env -i PATH="$PATH" sh -c "cd /srv/home; $*"
