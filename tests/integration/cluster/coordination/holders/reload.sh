# `keelfs lock` passes SIGHUP to its command, but not to the children of the command.

server() {
    trap 'touch reloaded' HUP
    sleep 300 &
    echo $! >worker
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

# `kill` fails if the worker has ended.
sleep 0.5
kill "$(cat worker)"
wait "$holder"
