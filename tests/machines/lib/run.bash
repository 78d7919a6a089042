#!/usr/bin/env bash
# Plays the events of a run, as process 1 of the namespaces of isolate.bash. After the setup, no command repairs anything.
set -eEuo pipefail
here=$(dirname "$(readlink -f "$0")")
machine_files=$here/../files
repository=$here/../../..
export LC_ALL=C
[ $$ = 1 ] || exit 2
trap 'echo "${BASH_SOURCE[0]##*/}:$LINENO: failed: $BASH_COMMAND" >&2' ERR

# shellcheck source=tests/machines/lib/hardware.bash
source "$here/hardware.bash"
# shellcheck source=tests/machines/lib/checks.bash
source "$here/checks.bash"
# shellcheck source=tests/machines/lib/install.bash
source "$here/install.bash"
# shellcheck source=tests/machines/lib/events.bash
source "$here/events.bash"
# shellcheck source=tests/machines/lib/docker.bash
source "$here/docker.bash"
# shellcheck source=tests/machines/lib/swarm.bash
source "$here/swarm.bash"
# shellcheck source=tests/machines/lib/claims.bash
source "$here/claims.bash"
# shellcheck source=tests/machines/lib/maintenance.bash
source "$here/maintenance.bash"
# shellcheck source=tests/machines/lib/stubborn.bash
source "$here/stubborn.bash"
# shellcheck source=tests/machines/lib/databases.bash
source "$here/databases.bash"
# shellcheck source=tests/machines/lib/outages.bash
source "$here/outages.bash"
# shellcheck source=tests/machines/lib/order.bash
source "$here/order.bash"
# shellcheck source=tests/machines/lib/nightly.bash
source "$here/nightly.bash"
# shellcheck source=tests/machines/lib/stack.bash
source "$here/stack.bash"
# shellcheck source=tests/machines/lib/alarms.bash
source "$here/alarms.bash"
# shellcheck source=tests/machines/lib/turns.bash
source "$here/turns.bash"

cd "$RECORDS"
mapfile -t events <events
for event in "${events[@]}"; do
    echo "$(date +%T) $event"
    $event
done
echo "$(date +%T) the last checks"
"${last_checks:-check_end}"
[ ! -e violations ]
