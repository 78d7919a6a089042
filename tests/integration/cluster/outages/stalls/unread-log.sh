# A node serves and stops in order, although its standard error is a full pipe.

# dd fails when the pipe is full.
keelfs cluster stop
mkfifo log
exec 3<>log
dd if=/dev/zero of=log bs=1 oflag=nonblock || true

# If the node hangs, only SIGKILL ends it.
keelfs serve --data cluster/node-1 >/dev/null 2>log 3>&- &
node=$!
trap 'kill -KILL "$node"' EXIT

echo x | keelfs write /f
says keelfs_longest_stall_seconds keelfs metrics
kill "$node"
wait "$node"
trap - EXIT
