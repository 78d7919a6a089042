# A node serves and stops in order, although its standard error is a full pipe.

# dd fails when the pipe is full.
keelfs cluster stop
mkfifo log
exec 3<>log
dd if=/dev/zero of=log bs=4K oflag=nonblock || true

# If the node hangs, only SIGKILL ends it.
keelfs serve --data cluster/node-1 >/dev/null 2>log 3>&- &
node=$!
trap 'kill -KILL "$node"' EXIT

soon keelfs status
echo x | keelfs write /f
says keelfs_longest_stall_seconds keelfs metrics
kill "$node"
wait "$node"
trap - EXIT

# The reason of an exit arrives, although the log takes it late. The pause begins first, so a slow start only shortens the wait.
sleep 1 && exec cat <&3 >late.log &
reader=$!
trap 'kill "$reader"' EXIT
exits_with 78 keelfs serve --data nowhere 2>log
soon grep -aq nowhere late.log
