# The services in this directory are like most real ones: once started, they never exit and never open their files again, whatever
# error they get. Each takes its directory in keelfs, and a directory outside keelfs for its records:
#
#   starts   a line for each start
#   stored   a line for each confirmed commit
#   errors   a line for each error
# shellcheck shell=bash

records=$2
read -r run </proc/sys/kernel/random/uuid
echo "$run" >>"$records/starts"
exec 2>>"$records/errors"
cd "$1" || exit
# Process 1 of a container ignores a signal for which it has no handler.
trap exit TERM

# repeat COMMAND: calls the command with a new id each time, for ever. The command succeeds if the id is durable.
repeat() {
    local number
    for ((number = 1; ; number++)); do
        # A command that fails here does not end the service.
        if "$1" "$run-$number"; then
            echo "$run-$number" >>"$records/stored"
        fi
        sleep 2
    done
}

# append LINE: to descriptor 3, and syncs that descriptor.
append() {
    dd conv=fsync status=none <<<"$1" >&3
}

# A server logs much, and only the errors of its file system count.
record_only_file_errors() {
    local pattern='input/output error|not connected|connection abort|connection timed out|read-only file system|stale'
    exec 2> >(tee --append "$records/log" | grep --line-buffered --ignore-case --extended-regexp "$pattern" >>"$records/errors")
}
