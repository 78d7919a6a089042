# The Swarm service of docs/containers.md. Only the locks of SQLite keep an old server and its successor apart.
# shellcheck shell=bash disable=SC2154 # run.bash sources the files that set the variables

start_swarm() {
    follow_with_ssh 'Docker Swarm'
    containers_example 'Docker Swarm' yaml >/run/keel1/disk/stack.yaml
    follow_on keel1 'Docker Swarm' bash 2
    await_commits "${machines[@]}"
}

# acknowledged_commits MACHINE…
acknowledged_commits() {
    local machine
    for machine; do
        container_output "$machine" | sed -n 's/^committed //p'
    done
}

# has_commits COUNT MACHINE…
has_commits() {
    [ "$(acknowledged_commits "${@:2}" | wc -l)" -ge "$1" ]
}

# await_commits MACHINE…: enough for several checkpoints.
await_commits() {
    await "a server commits on one of $*" has_commits $(($(acknowledged_commits "$@" | wc -l) + 50)) "$@"
}

# servers_are COUNT
servers_are() {
    local machine
    for machine in "${machines[@]}"; do
        on "$machine" docker ps --quiet --filter name=jobs_server || return
    done >servers
    [ "$(wc -l <servers)" = "$1" ]
}

is_swarm_ready() {
    [ "$(on keel1 docker node ls --format '{{.Status}}' | sort -u)" = Ready ]
}

# set_availability STATE MACHINE…: a manager refuses this during an election.
set_availability() {
    local machine
    for machine in "${@:2}"; do
        await "Swarm sets $machine to $1" on keel1 docker node update --availability "$1" "$machine"
    done
}

# move_server MACHINE: a constraint would also keep the server from leaving.
move_server() {
    local others
    mapfile -t others < <(machines_except "$1")
    set_availability drain "${others[@]}"
    await_commits "$1"
    set_availability active "${others[@]}"
}

machines_except() {
    printf '%s\n' "${machines[@]}" | grep -vx "$1"
}

# cut_off_server MACHINE: the server runs there, and the cut lasts until another server commits.
cut_off_server() {
    move_server "$1"
    disconnect "$1"
    await_successor "$1"
    reconnect "$1"
    await_return "$1"
}

# freeze_server MACHINE: during a cut, the old server usually ends by a timeout. Here it survives, and writes beside its successor.
freeze_server() {
    move_server "$1"
    # Otherwise Docker would end the old server before its next write.
    on "$1" systemctl kill --kill-who main --signal STOP docker
    echo 1 >"/sys/fs/cgroup/$1/cgroup.freeze"
    await_successor "$1"
    echo 0 >"/sys/fs/cgroup/$1/cgroup.freeze"
    await "the old server has ended with an error" on "$1" sh -c '! pgrep --exact sqlite3'
    on "$1" systemctl kill --kill-who main --signal CONT docker
    await_return "$1"
}

await_successor() {
    local others since=$SECONDS
    mapfile -t others < <(machines_except "$1")
    await_commits "${others[@]}"
    echo "the server has moved within $((SECONDS - since)) s"
}

await_return() {
    await "$1 has its mount" on "$1" test -d /srv/shared/app
    await "$1 is back in the swarm" is_swarm_ready
    await "one server runs" servers_are 1
    await_commits "${machines[@]}"
    # A cache from before the absence would damage the database now.
    move_server "$1"
}

query_jobs() {
    on keel3 sqlite3 -cmd '.timeout 60000' /srv/shared/app/db "$1"
}

check_jobs() {
    local lost
    on keel1 docker service rm jobs_server >/dev/null
    await "no server runs" servers_are 0
    [ "$(query_jobs 'pragma integrity_check')" = ok ] || violation "the database is damaged"
    query_jobs 'select name from jobs' >rows
    acknowledged_commits "${machines[@]}" >commits
    lost=$(missing commits rows)
    [ "$lost" = 0 ] || violation "$lost commits are lost"
    echo "checked $(wc -l <commits) commits"
}
