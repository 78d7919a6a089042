# Functions for the scripts of the guides, which also have those of all shell tests. A script runs on the administrator's machine.
# Its working directory is $MACHINES, which all machines see. There, keel1/etc is the /etc of keel1, and so on.
# shellcheck shell=bash
# shellcheck disable=SC2029 # the commands for ssh are put together here

# No script cleans up: the end of the machines ends what still runs.
trap - EXIT

# example N: prints that example of the page, and records that it was used.
example() {
    touch "$MACHINES/used-$1"
    cat "$MACHINES/example-$1"
}

# run_example N: runs the example in this shell.
run_example() {
    local commands
    commands=$(example "$1")
    eval "$commands"
}

# run_example_on MACHINE N
run_example_on() {
    local commands
    commands=$(example "$2")
    ssh "$1" "set -e; $commands"
}

# call_on MACHINE FUNCTION ARGUMENT…: runs a function of the script on the machine. The shell there is sh, and knows no other
# function or variable of the script.
call_on() {
    ssh "$1" "set -e; $(declare -f "$2"); ${*:2}"
}

# nodes COUNT FLAG…: sets up a cluster on the first machines, with these flags of `keelfs setup`.
nodes() {
    local count=$1 number
    shift
    for number in $(seq "$count"); do
        ssh "keel$number" dpkg -i "$MACHINES/keelfs.deb"
    done
    ssh keel1 keelfs setup "$@"
    for number in $(seq 2 "$count"); do
        ssh keel1 keelfs invite | ssh "keel$number" keelfs setup --invitation - "$@"
    done
}
