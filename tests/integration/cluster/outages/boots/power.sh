# The script starts its own cluster. Node 1 has the mount, and its hardware is a directory that is mounted over /sys/class.
# needs: root mounts namespaces

export KEELFS_NODES=$NODE2,$NODE3,$NODE4

# make_hardware NAME FIRMWARE_ID ADDRESS
make_hardware() {
    mkdir -p "$1/dmi/id" "$1/net/eth0/device"
    echo "$2" >"$1/dmi/id/product_uuid"
    echo "$3" >"$1/net/eth0/address"
    echo 0 >"$1/net/eth0/addr_assign_type"
}

# boot HARDWARE DATA: sets $node and $mount to the processes. The mount is at mnt, in their mount namespace.
boot() {
    rm -f node.log
    # shellcheck disable=SC2016 # for the inner shell
    unshare --mount sh -ec '
        # Do not keep the mounts of other tests alive.
        umount --all --lazy --no-canonicalize --types fuse.keelfs || true
        mount --bind "$1" /sys/class
        exec keelfs serve --data "$2" --mount "$PWD/mnt"' sh "$@" 2>node.log &
    node=$!
    soon grep 'mounting .*, by process' node.log
    mount=$(sed -n 's/.* mounting .*, by process //p' node.log)
}

# start_others: sets $others to the processes of nodes 2 and 3.
start_others() {
    keelfs serve --data data2 2>>node2.log &
    others=($!)
    keelfs serve --data data3 2>>node3.log &
    others+=($!)
}

# A test that fails must leave neither a stopped process nor a closed mount point.
trap 'kill -KILL ${node-} ${mount-} ${living-} "${others[@]}" || true; keelfs umount "$PWD/mnt" || true; end_mounts_and_processes' EXIT

cut_power() {
    kill -KILL "$node" "$mount"
    wait "$node" || true
    soon test ! -e "/proc/$mount/fd/0"
}

# clone_cannot_tell HARDWARE: a copy of the data directory does not take the original's mount for dead.
clone_cannot_tell() {
    rm -rf copy
    cp -a data1 copy
    boot "$1" copy
    no_match 'the previous mount has ended' node.log
    cut_power
}

make_hardware original 11111111 02:00:00:00:00:01
make_hardware other-firmware 22222222 02:00:00:00:00:01
make_hardware other-network 11111111 02:00:00:00:00:02
members=(--cluster "$(cat /proc/sys/kernel/random/uuid)" --member "1=$NODE2" --member "2=$NODE3" --member "3=$NODE4")
for number in 1 2 3; do
    keelfs init --data "data$number" --node "$number" "${members[@]}"
done
start_others
boot original data1
keelfs status --wait
nsenter --mount --target "$mount" flock --no-fork "$PWD/mnt/lock" sleep 600 &
pids+=($!)
soon says /lock keelfs locks
soon grep 11111111 data1/mount.session

# The mount is paused, and so lives.
living=$mount
kill -STOP "$living"
kill -KILL "$node" "${others[@]}"
wait "$node" "${others[@]}" || true
others=()
silent_since=$SECONDS
clone_cannot_tell original

# Another computer cannot see whether the mount lives.
kill -KILL "$living"
soon test ! -e "/proc/$living/fd/0"
unset living
clone_cannot_tell other-firmware
clone_cannot_tell other-network

# The power returns after the lifetime of a session.
while ((SECONDS <= silent_since + 31)); do
    sleep 1
done
# Another node leads, so node 1 must ask it to end the session.
start_others
soon keelfs status
boot original data1
keelfs status --wait
grep 'the previous mount has ended' node.log
no_match 'has ended session' node.log
nsenter --mount --target "$mount" flock --nonblock "$PWD/mnt/lock" true
soon grep 'has ended session' node.log
