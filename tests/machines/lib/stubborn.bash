# Runs the services of files/stubborn, which only keelfs can restart, and checks them. A service is named MACHINE/FORM-KIND, such as
# web/container-sqlite. That is also the path of its records, and of its directory below $volumes.
# shellcheck shell=bash disable=SC2034,SC2154 # run.bash sources the files that share the variables

volumes=/srv/shared/stubborn
stubborn_kinds=(sqlite holder writer idler reader)
stubborn=()
# What `keelfs status` calls each service.
declare -A labels=()
# The lines in the records of each service at its last check.
declare -A known_starts=() known_errors=()
# What the current event means for a service: see `expect`.
declare -A fates=()

# run_services MACHINE FORM…: a form is `unit` or `container`.
run_services() {
    local machine=$1 form kind
    copy_stubborn "$machine"
    for form in "${@:2}"; do
        if [ "$form" = container ]; then
            import_image "$machine" stubborn /bin/{bash,dd,flock,sleep,sqlite3}
        fi
        for kind in "${stubborn_kinds[@]}"; do
            add_service "$machine/$form-$kind"
        done
        on "$machine" sh -c "echo welcome >$volumes/$machine/$form-reader/page && sync $volumes"
        "start_${form}s" "$machine" "${stubborn_kinds[@]}"
    done
}

copy_stubborn() {
    install -D --target-directory "/run/$1/disk/stubborn/bin" "$machine_files"/stubborn/*
    install -m 644 "$machine_files"/units/*@.service "/run/$1/disk/etc/systemd/system"
}

# add_service SERVICE
add_service() {
    stubborn+=("$1")
    fates[$1]=boots
    mkdir "$1"
    touch "$1"/{starts,stored,errors}
    on "${1%/*}" mkdir -p "$volumes/$1"
}

# start_units MACHINE KIND…
start_units() {
    local kind units=()
    for kind in "${@:2}"; do
        labels[$1/unit-$kind]=stubborn@$kind.service
        units+=("stubborn@$kind.service")
    done
    printf '%s\n' "${units[@]}" >>"/run/$1/disk/etc/keelfs/containers"
    on "$1" systemctl --quiet enable --now "${units[@]}"
}

# start_containers MACHINE KIND…
start_containers() {
    local kind service id
    for kind in "${@:2}"; do
        service=$1/container-$kind
        id=$(on "$1" docker run --detach --restart unless-stopped --network none --name "$kind" \
            --mount "type=bind,src=$volumes/$service,dst=/data" --mount "type=bind,src=/records/container-$kind,dst=/records" \
            stubborn "/bin/$kind" /data /records)
        labels[$service]=${id:0:12}
    done
}

# expect FATE MACHINE [KIND…]: for these services of the machine, or all. Any other service must see no error, and keep running.
#
#   killed      keelfs must restart the service, and `keelfs status` must name it
#   endangered  the service may lose changes. It must be killed if it sees an error
#   boots       the service starts with its machine
expect() {
    local service
    for service in "${stubborn[@]}"; do
        if [[ $service == "$2"/* && ($# = 2 || " ${*:3} " == *" ${service#*-} "*) ]]; then
            fates[$service]=$1
        fi
    done
}

# expect_lost_session MACHINE: all locks and all queued changes of a mount end with its session.
expect_lost_session() {
    expect killed "$1" sqlite holder
    expect endangered "$1" writer postgres influxdb
}

# Prints the services of the machines that are not in a long cut.
present_services() {
    local service
    for service in "${stubborn[@]}"; do
        if [ "${service%/*}" != "$absent" ]; then
            echo "$service"
        fi
    done
}

# rest_idlers MACHINE: until the next check of that machine.
rest_idlers() {
    local service
    for service in "${stubborn[@]}"; do
        if [[ $service == "$1"/*-idler ]]; then
            rm -f "$service/resting"
            touch "$service/rest"
            await "$service rests" test -e "$service/resting"
        fi
    done
}

# has_grown FILE LINES
has_grown() {
    [ "$(wc -l <"$1")" -gt "$2" ]
}

# Shows the last errors, which explain a failure.
stores_again() {
    tail -n 3 "$1/errors"
    has_progress "$1/stored"
}

check_stubborn() {
    local services service
    mapfile -t services < <(present_services)
    for service in "${services[@]}"; do
        rm -f "$service/rest"
    done
    for service in "${services[@]}"; do
        if [ "${fates[$service]-}" = killed ]; then
            await "$service is restarted" has_grown "$service/starts" "${known_starts[$service]}"
        fi
    done
    # Twice, because the first success may have begun before the event.
    for _ in 1 2; do
        touch waiting-since
        for service in "${services[@]}"; do
            await "$service stores again" stores_again "$service"
        done
    done
    for service in "${services[@]}"; do
        check_fate "$service"
        check_commits "$service" "$(reader_of "$service")"
    done
}

# check_fate SERVICE: covers all the time since the last check, so a late restart is found too.
check_fate() {
    local fate=${fates[$1]-innocent} starts errors
    starts=$(wc -l <"$1/starts")
    errors=$(wc -l <"$1/errors")
    if [ "$fate" != boots ]; then
        if [ "$starts" != "${known_starts[$1]}" ]; then
            check_restart "$1" "$fate"
        elif [ "$errors" != "${known_errors[$1]}" ]; then
            violation "$1 has seen an error, and was not restarted: $(tail -n 1 "$1/errors")"
        fi
    fi
    known_starts[$1]=$starts
    known_errors[$1]=$errors
    unset "fates[$1]"
    rm -f "$1/crashed"
}

# check_restart SERVICE FATE
check_restart() {
    if [ "$2" = innocent ]; then
        violation "$1 was restarted, although it has lost nothing"
    elif ! has_crashed "$1"; then
        await "status names $1 as ${labels[$1]}" prints "${1%/*}.*${labels[$1]}|${labels[$1]}.*${1%/*}" "$(observer)" keelfs status
    fi
}

# has_crashed SERVICE: since the last check. PostgreSQL aborts if it commits on a dead mount before keelfs has ended it.
has_crashed() {
    [[ -e $1/crashed || $(tail -n "+$((${known_errors[$1]} + 1))" "$1/errors") == *PANIC:* ]]
}

# reader_of SERVICE: the cache of the service's own mount could hide a loss. But no other machine can open a database that is in use.
reader_of() {
    case ${1#*-} in
        holder | writer | idler) observer "${1%/*}" ;;
        *) echo "${1%/*}" ;;
    esac
}

# check_commits SERVICE MACHINE: reads the data on that machine.
check_commits() {
    local lost
    cp "$1/stored" confirmed
    case ${1#*-} in
        reader) return ;;
        sqlite) query_sqlite "$1" "$2" 'select id from commits' ;;
        postgres) query_postgres "$2" 'select id from commits' ;;
        influxdb) query_influxdb "$2" 'select id from commits' | cut -d , -f 3 ;;
        *) on "$2" cat "$volumes/$1/log" ;;
    esac >found
    lost=$(missing confirmed found)
    [ "$lost" = 0 ] || violation "$lost confirmed commits of $1 are lost"
    [ -z "$(sort found | uniq --repeated)" ] || violation "$1 has stored a commit twice"
}

# query_sqlite SERVICE MACHINE SQL
query_sqlite() {
    on "$2" sqlite3 -cmd '.timeout 60000' "$volumes/$1/db" "$3"
}

# Stops SQLite, so that another machine can read its databases.
check_stubborn_end() {
    local service reader
    check_stubborn
    for service in "${stubborn[@]}"; do
        case ${service#*/} in
            unit-sqlite) on "${service%/*}" systemctl stop stubborn@sqlite ;;
            container-sqlite) on "${service%/*}" docker stop sqlite >/dev/null ;;
            *) continue ;;
        esac
        reader=$(observer "${service%/*}")
        check_commits "$service" "$reader"
        [ "$(query_sqlite "$service" "$reader" 'pragma integrity_check')" = ok ] || violation "the database of $service is damaged"
    done
    if [ ${#stubborn[@]} != 0 ]; then
        echo "checked $(cat "${stubborn[@]/%//stored}" | wc -l) successes of ${#stubborn[@]} services that never exit"
    fi
}
