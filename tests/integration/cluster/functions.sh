# The functions of all test scripts. shell.rs puts this file before each script, and describes the script's environment.
#
# A script fails at its first failing command. But bash ignores a failure after `!`, before `&&`, and in `<(…)` or `$(…)` as an
# argument. Within a function that is passed to a check below, only the status of the last command counts.

# says TEXT COMMAND…: the command succeeds, and its output contains the text. The output stays in the file `said`.
says() {
    local text=$1
    shift
    if ! "$@" >said 2>&1; then
        cat said
        return 1
    fi
    has_said "$text"
}

# refused TEXT COMMAND…: the command fails, and its output contains the text. The output stays in the file `said`.
refused() {
    local text=$1
    shift
    if "$@" >said 2>&1; then
        cat said
        return 1
    fi
    has_said "$text"
}

# has_said TEXT: the output of the last `says` or `refused` contains the text.
has_said() {
    if ! grep -F -- "$1" said; then
        cat said
        return 1
    fi
}

# soon COMMAND…: repeats the command until it succeeds, for at most the PATIENCE of tests/common.
soon() {
    local end=$((SECONDS + 300))
    until "$@"; do
        [ "$SECONDS" -lt "$end" ] || return 1
        sleep 0.2
    done
}

# is TEXT COMMAND…: the command succeeds, and prints exactly the text.
is() {
    local text=$1 printed
    shift
    printed=$("$@") || return
    [ "$printed" = "$text" ]
}

# exits_with CODE COMMAND…: the command ends with this exit code.
exits_with() {
    local expected=$1 code=0
    shift
    "$@" || code=$?
    [ "$code" = "$expected" ]
}

# no_match ARGUMENT…: grep reads all its input, and finds nothing.
no_match() {
    exits_with 1 grep "$@"
}

# note_count WHAT COUNT LEAST MOST: for a count that depends on the machine's speed. See tests/common/counts.rs.
note_count() {
    echo "$2 $3 $4 $1" >>"${KEELFS_COUNTS:-/dev/null}"
}

# on_one_line COMMAND…: prints the words of the command's output, separated by spaces.
on_one_line() {
    "$@" | xargs
}

# The sets of basic commands with which the recipes of the manual must work. `native` is that of this machine, usually GNU's.
# shellcheck disable=SC2034 # for the scripts
TOOLBOXES=(native uutils busybox)

# with_toolbox NAME COMMAND…: runs the command or function with cp, mv, sync and so on from that toolbox. busybox also brings its sh.
with_toolbox() {
    local directory=$TEST_DIRECTORY/toolbox-$1
    if [ ! -d "$directory" ]; then
        mkdir "$directory" || return
        "$SOURCES/toolbox.sh" "$1" "$directory" || return
    fi
    PATH=$directory:$PATH "${@:2}"
}

# attribute NAME PATH: prints the attribute user.keelfs.NAME.
attribute() {
    getfattr --absolute-names --only-values -n "user.keelfs.$1" "$2"
}

# set_attribute NAME VALUE PATH: sets the attribute user.keelfs.NAME.
set_attribute() {
    setfattr -n "user.keelfs.$1" -v "$2" "$3"
}

# mounted NAME SOURCE OPTION…: mounts at the new directory NAME, with the log NAME.log. The mount stands for another machine.
mounted() {
    local name=$1 source=$2
    shift 2
    mkdir "$name"
    mounts+=("$PWD/$name")
    keelfs mount "$source" "$name" --background --log "$name.log" -o nosharecache "$@"
}

# unmounted NAME: unmounts. `keelfs doctor` of another test opens each mount for a moment, so this waits while the mount is busy.
unmounted() {
    local error end=$((SECONDS + 60))
    until error=$(keelfs umount "$1" 2>&1); do
        [[ $error == *'a program uses it'* && $SECONDS -lt $end ]] || return 1
        sleep 0.2
    done
}

# served NAME OPTION…: starts a node, with the log NAME.log. Afterwards, $! is the node's process.
served() {
    local name=$1
    shift
    keelfs serve "$@" >"$name.log" 2>&1 &
    pids+=($!)
}

# private_network: creates a network namespace. Afterwards, "${IN_NETWORK[@]}" COMMAND… runs a command there. That prefix is not a
# function, because $! would then be a subshell instead of the command.
private_network() {
    unshare --net sleep 600 &
    local owner=$!
    pids+=("$owner")
    soon grep -q sleep "/proc/$owner/comm"
    IN_NETWORK=(nsenter --net --target "$owner")
    "${IN_NETWORK[@]}" ip link set lo up mtu 1500
}

# A script adds its mount points and background processes to these lists, so that they end with the script.
mounts=()
pids=()

TEST_DIRECTORY=$PWD

end_mounts_and_processes() {
    set +ex
    for mount in "${mounts[@]}"; do
        keelfs umount --lazy "$mount"
    done
    kill "${pids[@]}" 2>/dev/null
    wait
}

trap end_mounts_and_processes EXIT
set -euxo pipefail
