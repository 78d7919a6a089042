# PostgreSQL and InfluxDB from Debian, as listed units with their data on keelfs. stubborn.bash checks them like its own services.
# shellcheck shell=bash disable=SC2034,SC2154 # run.bash sources the files that share the variables

# run_databases MACHINE
run_databases() {
    local data=$volumes/$1/unit-postgres/data
    if [ ! -e "/run/$1/disk/usr/bin/influxd" ]; then
        echo "these events need tests/run/machines --databases"
        exit 1
    fi
    copy_stubborn "$1"
    add_service "$1/unit-postgres"
    add_service "$1/unit-influxdb"
    on "$1" install -d -o nobody "$data"
    on "$1" setpriv --reuid nobody --regid nogroup --clear-groups \
        sh -c "cd / && /usr/lib/postgresql/*/bin/initdb --auth trust --data-checksums --no-sync $data && sync $data" >>installation
    start_units "$1" postgres influxdb
    await "PostgreSQL runs on $1" query_postgres "$1" 'create table commits(id text primary key)'
    await "InfluxDB runs on $1" query_influxdb "$1" 'create database test'
    on "$1" systemctl --quiet enable --now client@{postgres,influxdb}
}

# query_postgres MACHINE SQL
query_postgres() {
    on "$1" sh -c "/usr/lib/postgresql/*/bin/psql --no-align --tuples-only --host /tmp postgres nobody --command '$2'"
}

# query_influxdb MACHINE QUERY
query_influxdb() {
    on "$1" influx -host 127.0.0.1 -database test -format csv -execute "$2"
}

# The Compose file of docs/containers.md, on keel1 and keel2. No registry is reachable, so the image has Debian's PostgreSQL.
compose_postgres() {
    local machine
    last_checks=check_replicas
    for machine in keel1 keel2; do
        import_postgres "$machine"
        containers_example PostgreSQL yaml >"/run/$machine/disk/compose.yaml"
    done
    follow_page containers 'A certificate for a container' bash
    prints '^postgres +client +/postgres' keel1 keelfs invite --list
    follow_on keel1 PostgreSQL bash
    await "PostgreSQL runs on keel1" query_container keel1 'create table commits(id int)'
    follow_on keel2 PostgreSQL bash
}

import_postgres() {
    local disk=/run/$1/disk programs
    programs=$(cd "$disk" && echo usr/lib/postgresql/*/bin)
    mkdir -p "$disk"/postgres/{etc,usr/local/bin,tmp}
    chmod 1777 "$disk/postgres/tmp"
    echo postgres:x:999:999::/:/bin/sh >"$disk/postgres/etc/passwd"
    ln -s "/$programs"/{postgres,initdb,psql} "$disk/postgres/usr/local/bin"
    install "$machine_files/app/docker-entrypoint.sh" "$disk/postgres/usr/local/bin"
    on "$1" cp -a --parents /usr/lib/postgresql /usr/share/postgresql /usr/share/zoneinfo /postgres
    import_image "$1" postgres "/$programs"/{postgres,initdb,psql} /bin/sh /usr/bin/{rm,keelfs}
    on "$1" docker tag postgres postgres:15
}

# query_container MACHINE SQL
query_container() {
    on "$1" docker exec postgres_db_1 psql --no-align --tuples-only --host localhost --command "$2"
}

# move_postgres FROM TO: the first machine is cut off.
move_postgres() {
    query_container "$1" 'insert into commits select generate_series(1, 1000)' >>installation
    query_container "$1" 'select count(*) from commits' >confirmed
    if query_container "$2" 'select 1' &>/dev/null; then
        violation "PostgreSQL runs on both machines"
    fi
    disconnect "$1"
    await "PostgreSQL runs on $2" query_container "$2" 'select 1'
    query_container "$2" 'select count(*) from commits' | cmp - confirmed
    reconnect "$1"
    await "$1 is back" on "$1" touch /srv/shared/back
}
