# What must be true. Each service appends its successes to a record outside the tree: MACHINE/SERVICE in the working directory.
# shellcheck shell=bash disable=SC2154 # run.bash sources the files that set the variables

patience_seconds=150
# Whether the machines run the programs of files/services.
has_apps=no

# The run fails, but continues to find more.
violation() {
    echo "VIOLATION: $*" | tee -a violations
}

# try COMMAND…: repeats the command until it succeeds, and fails if that takes too long.
try() {
    local deadline=$((SECONDS + patience_seconds))
    until "$@" >last-try 2>&1; do
        if [ $SECONDS -ge $deadline ]; then
            return 1
        fi
        sleep 0.5
    done
}

# await WHAT COMMAND…: ends the run unless the command succeeds in time.
await() {
    if ! try "${@:2}"; then
        violation "not true after $patience_seconds s: $1"
        cat last-try
        exit 1
    fi
}

has_progress() {
    [ -n "$(find "$@" -newer waiting-since)" ]
}

await_services() {
    if [ $has_apps = yes ]; then
        await_apps
    fi
    check_stubborn
    case $absent in
        web) await "status shows 3 nodes" status_shows keel1 3 ;;
        keel*) await "status shows 2 nodes" status_shows web 2 ;;
        *) await "status shows 3 nodes" status_shows web 3 ;;
    esac
}

# Twice, because the first success may have begun before the event.
await_apps() {
    local machine service
    for _ in 1 2; do
        touch waiting-since
        for machine in "${machines[@]}"; do
            for service in logger reader saver; do
                await "the $service of $machine works" has_progress "$machine/$service"
            done
        done
        await "the database commits" has_progress ./*/database
    done
}

# status_shows MACHINE NODES: the cluster is healthy, and so many nodes take part.
status_shows() {
    on "$1" keelfs status --json >status.json || return
    jq --exit-status "map(select(.role == \"leader\" or .role == \"follower\")) | length == $2" status.json
}

mount_process() {
    on "$1" pgrep --full '^[^ ]*keelfs mount '
}

# note_sessions MACHINE…: remembers the sessions of their mounts.
note_sessions() {
    local machine label
    for machine; do
        label="$machine, process $(mount_process "$machine"), mount /srv/shared"
        on "$machine" keelfs sessions --json | jq --exit-status ".[] | select(.client == \"$label\") | .session"
    done >noted-sessions
}

# Others would wait for the locks and the delegation of a session that remains.
check_sessions_closed() {
    await "$1 lists the sessions" on "$1" keelfs sessions
    on "$1" keelfs sessions --json | jq '.[].session' >open-sessions
    if grep --quiet --line-regexp --file noted-sessions open-sessions; then
        violation "a mount has not closed its session at shutdown"
    fi
}

# check_saved MACHINE…
check_saved() {
    local machine state
    for machine; do
        state=/srv/shared/$machine/saver/state
        await "$machine has its mount" on "$machine" test -d "${state%/*}"
        on "$machine" cmp /state "$state" || violation "the state that $machine has saved at shutdown is lost"
        on "$machine" rm -f "$state"
        on "$machine" sync /srv/shared
    done
}

check_without_majority() {
    local code=0
    if on "$1" keelfs status >/dev/null 2>&1; then
        violation "status succeeds on $1 without a majority"
    fi
    if on "$1" timeout 2 touch /srv/shared/early 2>/dev/null; then
        violation "the mount point of $1 takes a local file"
    fi
    on "$1" df >/dev/null 2>&1 || code=$?
    if [ $code -gt 1 ]; then
        violation "df does not end on $1 without a majority"
    fi
}

# Only a mount that writes behind, and is killed or falls silent, may lose what it has not synced.
allow_loss() {
    if [[ ${mount_options[$1]} == write-behind* ]]; then
        touch "$1/may-lose"
    fi
}

# missing RECORD FILE: counts the lines of the record that the file lacks.
missing() {
    comm -23 <(sort "$1") <(sort "$2") | wc -l
}

status_names_loss() {
    on web keelfs status --json | jq --exit-status "[.. | .losses? // empty] | tostring | contains(\"$1\")" >/dev/null
}

check_log() {
    local lost
    on keel2 cat "/srv/shared/$1/logger/log" >"$1/log"
    lost=$(missing "$1/logger" "$1/log")
    [ "$lost" = 0 ] || violation "$lost synced lines of $1 are lost"
    [ -z "$(sort "$1/log" | uniq --repeated)" ] || violation "the log of $1 has a line twice"
    lost=$(missing "$1/written" "$1/log")
    if [ ! -e "$1/may-lose" ]; then
        [ "$lost" = 0 ] || violation "$lost lines of $1 are lost without a reason"
        if status_names_loss "$1"; then
            violation "status names a loss on $1, which has no reason for one"
        fi
    elif [ "$lost" != 0 ]; then
        await "status names the loss of $lost lines on $1" status_names_loss "$1"
    fi
}

query() {
    on keel2 sqlite3 -cmd '.timeout 60000' /srv/shared/database/db "$1"
}

check_database() {
    local lost
    [ "$(query 'pragma integrity_check')" = ok ] || violation "the database is damaged"
    query 'select id from commits' >rows
    cat ./*/database >commits
    lost=$(missing commits rows)
    [ "$lost" = 0 ] || violation "$lost commits are lost"
}

check_end() {
    local machine
    for machine in "${machines[@]}"; do
        await "the database moves to $machine" has_progress "$machine/database"
        on "$machine" systemctl stop app-logger app-database
    done
    for machine in "${machines[@]}"; do
        check_log "$machine"
        [ ! -e "$machine/wrong-page" ] || violation "the reader of $machine has read wrong data"
    done
    check_database
    check_stubborn_end
    on keel1 keelfs check >replicas || violation "the replicas differ"
    echo "checked $(wc -l <commits) commits and $(cat ./*/logger | wc -l) synced lines"
}
