#!/bin/bash
# Adds to the mock of all machines: it shows the units in /srv/units, and the node's process. It records an order to reboot, and
# refuses it as soon as /srv/delay is missing.
node=$(cat /var/lib/keelfs.pid)
grep -qs '^State:.[^Z]' "/proc/$node"/task/*/status || node=0
case $* in
    'show --property=Id,'*)
        for name in "${@:4}"; do
            cat "/srv/units/$name" 2>/dev/null
            echo
        done
        ;;
    *MainPID*) echo "$node" ;;
    'is-failed -- *') grep -rqx ActiveState=failed /srv/units ;;
    '-q is-enabled keelfs') ;;
    '--no-block start keelfs') [ "$node" != 0 ] || setsid --fork systemctl-of-all start keelfs >/dev/null 2>&1 ;;
    reboot)
        touch /srv/ordered
        while [ -e /srv/delay ]; do
            sleep 0.1
        done
        exit 1
        ;;
    *) exec systemctl-of-all "$@" ;;
esac
