# flock(1) passes its locked file to its command. The lock must end with that command, although daemons stay.
# needs: mounts

keelfs cluster stop
flock lock keelfs cluster start
flock --nonblock lock keelfs cluster restart 1

mkdir background
mounts+=("$PWD/background" "$PWD/beside")
flock --nonblock lock keelfs mount "$NODE1" background --background --log background.log -o nosharecache

# The mount of a node outlives the node.
keelfs init --data data --address "$NODE2"
flock --nonblock lock keelfs serve --data data --mount "$PWD/beside" 2>node.log &
holder=$!
soon grep 'mounting .*, by process' node.log
keelfs status --wait --node "$NODE2"
kill "$(head -n 1 data/lock | awk '{ print $1 }')"
wait "$holder"
flock --nonblock lock true
