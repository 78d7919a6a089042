# A write that waits in a stopped node does not take effect after the next holder of the lock has begun.
# needs: mounts

# The lock is taken through the leader, and the mount writes through a follower.
addresses=([1]="$NODE1" [2]="$NODE2" [3]="$NODE3")
leader=$(keelfs status | awk '$4 == "leader" { print $1 }')
follower=$((leader % 3 + 1))
export KEELFS_NODES=${addresses[leader]}

# write_late FILE: opens the file, and writes `old` when the file `go` exists. The file `open` has its process ID.
write_late() {
    exec 3>"$1"
    echo >&3
    echo $$ >open
    until [ -e go ]; do
        sleep 0.05
    done
    echo old >&3
    # On a slow machine, the mount may turn to another node before the signal arrives.
    touch written
    sleep 600
}
export -f write_late

has_begun_to_write() {
    [ -e written ] || grep -E 'fuse|request_wait_answer' "/proc/$(cat open)/wchan"
}

for signal in KILL TERM; do
    mounted "$signal" "${addresses[follower]}" -o consistency=local
    rm -f open go written
    keelfs lock /l --ttl 3s -- bash -c "write_late $signal/state" &
    holder=$!
    pids+=("$holder")
    soon test -s open

    # The holder ends while its write waits in the follower.
    keelfs cluster kill "$follower" --signal STOP
    touch go
    soon has_begun_to_write
    # A starved holder loses its lock, and ends by itself.
    kill "-$signal" "$holder" || exits_with 5 wait "$holder"

    # The text of the next holder, at the same offset, remains when the follower continues.
    printf '\nnew\n' | keelfs lock /l -- keelfs write /state
    keelfs cluster kill "$follower" --signal CONT
    soon keelfs check
    sleep 1
    says new keelfs read /state
done
