# Functions for the scripts about wrong clocks.
# needs: root mounts faketime

export KEELFS_NODES=$NODE2
keelfs init --data data --address "$NODE2"

# "${WITH_CLOCK[@]}" COMMAND… runs a command whose clock has the offset from `set_clock`.
libraries=(/usr/lib/*/faketime/libfaketimeMT.so.1)
WITH_CLOCK=(env "LD_PRELOAD=${libraries[0]}" "FAKETIME_TIMESTAMP_FILE=$PWD/clock" FAKETIME_CACHE_DURATION=1
    FAKETIME_DONT_FAKE_MONOTONIC=1 FAKETIME_DISABLE_SHM=1 NO_FAKE_STAT=1)

# set_clock OFFSET: for example +2h. Running processes follow within two seconds.
set_clock() {
    echo "$1" >clock.new
    mv clock.new clock
}

# start_node OPTION…: starts the node with that clock, and with the log node.log. $SERVER is its process.
start_node() {
    : >node.log
    "${WITH_CLOCK[@]}" keelfs serve --data data "$@" >>node.log 2>&1 &
    SERVER=$!
    pids+=("$SERVER")
}
