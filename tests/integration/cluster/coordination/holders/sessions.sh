# Processes that a command starts in other process sessions end with the lock, unless they are daemons.
# needs: pgrep

end_late() {
    sleep 1
    touch ended
}

# job: waits for a child, whose process ID is in the file `pid`.
job() {
    sleep 300 &
    echo $! >pid
    wait
}
export -f end_late job

# `keelfs lock` waits for a command that begins a new session.
keelfs lock /l -- setsid bash -c end_late
test -e ended

# The child has ended before the next holder begins, whether `keelfs lock` or its guard process gets the signal.
for way in terminate kill kill-guard; do
    rm -f pid
    keelfs lock /l --ttl 6s -- setsid --fork --wait bash -c job &
    holder=$!
    pids+=("$holder")
    soon test -s pid
    child=$(cat pid)
    case $way in
        terminate) kill -TERM "$holder" ;;
        kill) kill -KILL "$holder" ;;
        kill-guard) pkill -KILL -P "$holder" ;;
    esac
    keelfs lock /l --wait 100 -- sh -c "! grep -s sleeping /proc/$child/status"
done

# A daemon does not keep the lock, and outlives it: `kill` still finds the child.
rm pid
timeout 100 keelfs lock /l -- setsid --fork bash -c job >/dev/null 2>&1
soon test -s pid
kill "$(cat pid)"
