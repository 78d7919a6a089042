# Functions that provide PostgreSQL without installing it, because that would start a server. Sourced after needs.bash.
# shellcheck shell=bash
# shellcheck disable=SC2154 # needs.bash sets root

# shellcheck source=scripts/lib/unpack.bash
source "$root/scripts/lib/unpack.bash"

# PostgreSQL refuses to run as root, and only an installation creates the user postgres.
postgres_user=nobody
# shellcheck disable=SC2034 # used by the scripts that source this
as_postgres=(setpriv --reuid "$postgres_user" --regid "$(id -g "$postgres_user")" --clear-groups)

# Unpacks PostgreSQL, unless this machine has it.
have_postgres() {
    compgen -G '/usr/lib/postgresql/*/bin/initdb' >/dev/null || need_unpacked initdb postgresql
    unpack_needed postgresql
    unpacked_postgres=$unpacked
}

# use_postgres DIRECTORY: adds the programs of have_postgres to PATH. If they are unpacked, they are copied to this temporary
# directory first, because their user may not reach the target directory.
use_postgres() {
    local usr=$1/usr programs
    # The newest installed version ends up first. It may be only a client, which is then not unpacked again.
    for programs in $(compgen -G '/usr/lib/postgresql/*/bin' | sort -V); do
        PATH=$programs:$PATH
    done
    if [ -n "$unpacked_postgres" ]; then
        cp -a "$unpacked_postgres/usr" "$usr"
        PATH=$(compgen -G "$usr/lib/postgresql/*/bin"):$PATH
        LD_LIBRARY_PATH=$usr/lib/$(cc -print-multiarch)${LD_LIBRARY_PATH:+:$LD_LIBRARY_PATH}
        export LD_LIBRARY_PATH
    fi
    export PGUSER=postgres
}
