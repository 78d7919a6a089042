# Functions for the scripts about outages, in addition to those of write_behind/functions.sh.

# node_process [N]: the process of a node, or those of all nodes.
node_process() {
    keelfs cluster status | awk -v node="^${1-[0-9]}$" '$1 ~ node { print $3 }'
}

# with_queue SIGNAL PROCESS: signals a mount while it has unsent changes of `start_writer`. A writer that advances while the node
# is stopped shows that the mount queues.
with_queue() {
    local node before
    node=$(node_process 1)
    for _ in $(seq 30); do
        kill -STOP "$node"
        before=$(wc -l <completed)
        sleep 1
        if [ "$(wc -l <completed)" -gt $((before + 20)) ]; then
            kill "-$1" "$2"
            kill -CONT "$node"
            return
        fi
        kill -CONT "$node"
        sleep 1
    done
    return 1
}

# as_new_service FUNCTION: runs the function in a new process session, as systemd runs a service.
as_new_service() {
    export -f "${1?}"
    setsid --wait bash -ec "$1"
}

# in_two_steps FIRST SECOND: runs the function FIRST in a subshell, which keeps its descriptors until `second_step`. If this shell had
# the descriptors, each of its commands would close them, and wait for a mount that is stopped.
in_two_steps() {
    rm -f step ready
    mkfifo step
    (
        "$1"
        touch ready
        read -r _ <step
        "$2"
    ) &
    stepper=$!
    pids+=("$stepper")
    soon test -e ready
}

# second_step: lets that subshell run the function SECOND, which must succeed.
second_step() {
    echo >step
    wait "$stepper"
}

# mounted_behind_cable OPTIONS: starts a node in a network of its own, and mounts it at `away` from a second network.
# `cable down` and `cable up` cut and restore the link. "${IN_NETWORK[@]}" COMMAND… runs a command beside the node.
mounted_behind_cable() {
    private_network
    local in_far_network=("${IN_NETWORK[@]}")
    private_network
    "${IN_NETWORK[@]}" ip link add near up type veth peer name far netns "${in_far_network[-1]}"
    "${IN_NETWORK[@]}" ip address add 10.0.0.1/24 dev near
    "${in_far_network[@]}" ip address add 10.0.0.2/24 dev far
    "${in_far_network[@]}" ip link set far up
    export KEELFS_NODES=10.0.0.1:7700
    "${IN_NETWORK[@]}" keelfs init --data data --address "$KEELFS_NODES"
    "${IN_NETWORK[@]}" keelfs serve --data data --insecure-no-tls 2>node.log &
    pids+=($!)
    mkdir away
    mounts+=("$PWD/away")
    "${in_far_network[@]}" keelfs mount "$KEELFS_NODES" away --background --log away.log -o "$1"
}

cable() {
    "${IN_NETWORK[@]}" ip link set near "$1"
}

# stubborn KIND: starts stubborn.py in a session of its own, and waits for its first store. Afterwards, $! is its process.
stubborn() {
    setsid python3 "$SOURCES/outages/mounts/stubborn.py" "$1" >"$1.out" &
    pids+=($!)
    soon grep -q stored "$1.out"
}

# has_more_lines FILE NUMBER
has_more_lines() {
    [ "$(wc -l <"$1")" -gt "$2" ]
}

# continues KIND: that service reports two more tries.
continues() {
    soon has_more_lines "$1.out" $(($(wc -l <"$1.out") + 1))
}
