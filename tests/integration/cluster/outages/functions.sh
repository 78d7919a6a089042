# Functions for the scripts about outages, in addition to those of ../behind/functions.sh.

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
