# shellcheck shell=bash
# docs/machines.md, "Turns".

# unit MACHINE NAME PROPERTY…: an enabled unit. Of two equal properties, the later one counts.
unit() {
    mkdir -p "$1/srv/units"
    printf '%s\n' "Id=$2" LoadState=loaded UnitFileState=enabled "${@:3}" >"$1/srv/units/$2"
}

# waits_for TEXT: keel1 does not reboot, for this reason.
waits_for() {
    soon refused "$1" ssh keel1 keelfs reboot --timeout 0
    [ ! -e keel1/srv/ordered ]
}

# prints_always MACHINE PROGRAM TEXT: a mock.
prints_always() {
    printf '#!/bin/sh\necho %s\n' "'$3'" | install /dev/stdin "$1/bin/$2"
}

gets_turn() {
    refused 'ordering the reboot' ssh keel1 keelfs reboot --timeout 4m
    rm keel1/srv/ordered
}

shows() {
    says "$1" ssh keel2 keelfs status
}

# A missing mount delays a reboot and a remount, but neither an upgrade nor the remount that mends it.
ssh keel3 keelfs umount /srv/shared
soon says 'it was unmounted' ssh keel2 keelfs status
waits_for 'node 3 (keel3) lacks its mount'
refused 'node 3 (keel3) lacks its mount' ssh keel1 keelfs remount --timeout 2s
former=$(cat keel1/lib/keelfs.pid)
ssh keel1 dpkg -i "$PWD/keelfs.deb"
[ "$(cat keel1/lib/keelfs.pid)" != "$former" ]

# Waits end with their readers.
mkfifo output
cat output >/dev/null &
reader=$!
ssh keel1 keelfs reboot >output 2>reboot.log &
rebooting=$!
ssh keel1 keelfs status --wait >/dev/null 2>output &
waiting=$!
soon shows 'the machine of node 1 (keel1) waits for its turn'
kill $reader
exits_with 5 wait $rebooting
grep -F 'has lost its reader' reboot.log
exits_with 5 wait $waiting
shows 'may fail'
no_match turn said

ssh keel2 keelfs umount /srv/shared
says remounted ssh keel3 keelfs remount
says remounted ssh keel2 keelfs remount

# The service starts after an engine, which starts after the mount.
for machine in keel1 keel3; do
    unit $machine keelfs.service ActiveState=active 'Before=engine.service backup.service multi-user.target'
    unit $machine engine.service ActiveState=active Before=app.service
    # The journal has lost the orders.
    prints_always $machine journalctl ''
done
# With a start in the future, a service stays new.
new='ActiveState=active SubState=running ActiveEnterTimestampMonotonic=9000000000000000'
for state in 'ActiveState=inactive Job=7' ActiveState=activating ActiveState=failed; do
    # shellcheck disable=SC2086 # a list of properties
    unit keel3 app.service $state
    waits_for 'node 3 (keel3) does not run app.service'
done
shows 'node 3 (keel3) does not run app.service'
unit keel1 app.service ActiveState=failed
gets_turn

# A new service may yet crash. It is no excuse beside one that has failed.
# shellcheck disable=SC2086 # a list of properties
unit keel1 app.service $new
waits_for 'node 3 (keel3) does not run app.service'
refused 'node 1 (keel1) has only just started app.service' ssh keel2 keelfs reboot --timeout 0
unit keel1 app.service ActiveState=active

# A service that is repeated after each success has not crashed, even if the journal omits successes.
# shellcheck disable=SC2086 # a list of properties
unit keel3 app.service $new NRestarts=4
gets_turn
prints_always keel3 journalctl '{"MESSAGE_ID": "d9b373ed55a64feb8242e02dbe79a49c"}'
waits_for 'node 3 (keel3) does not run app.service'
prints_always keel3 journalctl '{"MESSAGE_ID": "7ad2d189f7e94e70a38c781354912448"}'
gets_turn

# container SOURCE STATE: the only container of keel3.
container() {
    printf '[{"Id": "1", "Name": "/db", "State": {%s}, "Mounts": [{"Source": "%s"}], %s}]' "$2" "$1" \
        '"HostConfig": {"RestartPolicy": {"Name": "always"}}' >keel3/srv/containers
}
install /dev/stdin keel3/bin/docker <<'MOCK'
#!/bin/sh
if [ "$1" = ps ]; then echo 1; else cat /srv/containers; fi
MOCK
ssh keel3 touch /etc/keelfs/containers
unit keel3 docker.service ActiveState=active
for state in '"Status": "running", "Health": {"Status": "starting"}' '"Status": "restarting", "ExitCode": 1'; do
    container /srv/shared/db "$state"
    waits_for 'node 3 (keel3) has no healthy container db'
done

# No reason to wait: a service that its owner has stopped, a job, and a service or a container that needs no mount.
container /srv/local '"Status": "restarting", "ExitCode": 1'
unit keel3 app.service ActiveState=failed
prints_always keel3 journalctl '{"JOB_TYPE": "stop"}'
unit keel3 backup.service ActiveState=activating Type=oneshot Restart=on-failure
unit keel3 multi-user.target ActiveState=active Before=other.service
unit keel3 other.service ActiveState=failed
touch keel1/srv/delay
gets_turn &
rebooting=$!
soon test -e keel1/srv/ordered
ssh keel2 keelfs status >status.out
rm keel1/srv/delay
wait $rebooting
grep -F 'the machine of node 1 (keel1) has the turn' status.out
