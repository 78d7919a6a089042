# PostgreSQL and InfluxDB from Debian, as listed units with their data on keelfs. stubborn.bash checks them like its own services.
# shellcheck shell=bash disable=SC2154 # run.bash sources the files that set the variables

# run_databases MACHINE
run_databases() {
    local data=$volumes/$1/unit-postgres/data
    if [ ! -e "/run/$1/disk/usr/bin/influxd" ]; then
        echo "these events need scripts/machines --databases"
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
