#!/bin/sh
# Stands in for the script of the official image of PostgreSQL, which creates the database at the first start.
set -e
if [ ! -s "$PGDATA/PG_VERSION" ]; then
    initdb --auth trust --no-locale
fi
exec "$@" -c unix_socket_directories=/tmp
