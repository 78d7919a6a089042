# The leader's clock is two hours ahead for a while.

# is_dated FILE SECONDS: a write gives the file a time that is so far ahead, give or take ten minutes.
is_dated() {
    echo more >>"$1"
    local error=$(($(stat -c %Y "$1") - $(date +%s) - $2))
    [ "${error#-}" -lt 600 ]
}

set_clock +0
start_node
soon keelfs mkdir /plain
keelfs mkdir /queued
mounted writer "$NODE2"
mounted reader "$NODE2"
mounted behind "$NODE2" -o write-behind

# This program has queued changes at each step of the clock.
(
    set +x
    until [ -e stop ]; do
        echo line >>behind/queued/log
        echo line >>completed
    done
) &
busy=$!
pids+=("$busy")
soon says BORROWED keelfs sessions

set_clock +2h
soon is_dated writer/plain/file 7200
soon is_dated behind/queued/file 7200
says 'node 1: its clock is 2.0 hours ahead of that of this machine' keelfs status
has_said 'needs attention'
says '"ahead_ms"' keelfs status --json
exec 3<reader/plain/file
cmp writer/plain/file reader/plain/file

set_clock +0
soon is_dated writer/plain/file 0
soon is_dated behind/queued/file 0
says healthy keelfs status

# A mount that knows the file with its future time still notices later changes.
is "$(stat -c '%s %y' writer/plain/file)" stat -c '%s %y' reader/plain/file
exec 3<&-

touch stop
wait "$busy"
cmp completed reader/queued/log
