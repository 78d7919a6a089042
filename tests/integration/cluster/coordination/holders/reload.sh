# `keelfs lock` passes SIGHUP to its command, but not to the children of the command.

server() {
    trap 'touch reloaded' HUP
    (
        sleep 600 &
        echo $! >worker
        wait $!
        kill -l $? >ended-by
    ) &
    # SIGHUP interrupts the first wait.
    wait
    wait
}
export -f server

keelfs lock /l -- bash -c server &
holder=$!
pids+=("$holder")
soon test -s worker

# The server gets the signal.
kill -HUP "$holder"
soon test -e reloaded

# The first signal that reaches the worker ends it.
kill -TERM "$(cat worker)"
wait "$holder"
is TERM cat ended-by
