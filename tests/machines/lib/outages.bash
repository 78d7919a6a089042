# Outages of hosts for containers, where a program may meet only a pause or a restart. Each event says which services of stubborn.bash
# it hits, and ends with the checks of all services.
# shellcheck shell=bash disable=SC2034,SC2154 # run.bash sources the files that share the variables

# How long the cluster keeps the session of a silent mount, if nobody needs anything of that mount.
session_seconds=600
# The containers and the units get 10 s each, and the mount and the node at most 90 s each.
shutdown_seconds=240
# The machine that is in a long cut.
absent=

set_up_hosts() {
    boot_docker_machines
    last_checks=check_outages_end
    create_cluster_for_containers >>installation
}

check_outages_end() {
    check_stubborn_end
    check_replicas
}

# observer [MACHINE]: prints a node that is neither this machine nor absent.
observer() {
    local machine
    for machine in "${machines[@]}"; do
        if [[ $machine != "${1-}" && $machine != "$absent" ]]; then
            echo "$machine"
            return
        fi
    done
}

# switch_off SECONDS [MACHINE]: for this machine, or for all. Nobody needs their files meanwhile, so this is only a pause.
switch_off() {
    local ports=("${machines[@]}")
    if [ $# = 2 ]; then
        ports=("$2")
    fi
    disconnect "${ports[@]}"
    sleep "$1"
    reconnect "${ports[@]}"
    await_services
}

# take_lock MACHINE FORM: during a cut, another machine takes the lock of the holder, and keeps it until the holder is restarted.
take_lock() {
    local holder=$1/$2-holder taker log
    taker=$(observer "$1")
    log=$volumes/$holder/log
    if [ "$2" = unit ]; then
        on "$1" systemctl start companion@holder
    fi
    rest_idlers "$1"
    expect_lost_session "$1"
    disconnect "$1"
    on "$taker" systemd-run --quiet --unit taker flock "$log" sh -c "cp $log /records/taken && exec sleep infinity"
    await "$taker has the lock of $holder" on "$taker" pgrep --full --exact 'sleep infinity'
    reconnect "$1"
    await "$holder is restarted" has_grown "$holder/starts" "${known_starts[$holder]}"
    on "$taker" cmp "$log" /records/taken || violation "$holder has written without its lock"
    on "$taker" systemctl stop taker
    if [ "$2" = unit ]; then
        await "the unit that is bound to $holder runs again" on "$1" systemctl is-active companion@holder
        on "$1" systemctl stop companion@holder
    fi
    await_services
}

# begin_long_cut MACHINE: until `end_long_cut`, other events can hit the other machines. They must leave a majority.
begin_long_cut() {
    rest_idlers "$1"
    note_sessions "$1"
    mv noted-sessions absent-session
    disconnect "$1"
    absent=$1
    cut_at=$SECONDS
}

end_long_cut() {
    local machine=$absent
    until [ $((SECONDS - cut_at)) -ge $((session_seconds - 60)) ]; do
        sleep 1
    done
    # Under load, the other events can take longer than the session lives.
    if [ $((SECONDS - cut_at)) -lt $((session_seconds - 30)) ] && is_absent_session_over >/dev/null; then
        violation "the session of $machine has ended early, although nobody needed it"
    fi
    # The time begins anew if another event has restarted the leader or taken the majority.
    patience_seconds=$((session_seconds + patience_seconds)) await "the session of $machine has ended" is_absent_session_over
    echo "the session of $machine has ended within $((SECONDS - cut_at)) s"
    expect_lost_session "$machine"
    reconnect "$machine"
    absent=
    await_services
}

is_absent_session_over() {
    on "$(observer)" keelfs sessions --json | jq --exit-status "all(.session != $(<absent-session))"
}

# power_off_cut_off MACHINE: the machine stays cut off while it shuts down, and its services wait for the mount. Then it boots again.
power_off_cut_off() {
    local since
    disconnect "$1"
    sleep 5
    since=$SECONDS
    patience_seconds=$shutdown_seconds power_off "$1"
    echo "$1 has shut down within $((SECONDS - since)) s"
    reconnect "$1"
    power_on "$1"
    await_services
}

# boot_with_clock MACHINE OFFSET: such as -5y or +5y. The clock is corrected a while after the boot.
boot_with_clock() {
    power_off "$1"
    fake_clock "$1" "$2"
    power_on "$1"
    if [[ $2 == +* && $1 != web ]]; then
        lead_with_wrong_clock "$1"
    fi
    sleep 15
    correct_clock "$1"
    await_services
    on "$1" grep -q libfaketime "/proc/$(mount_process "$1")/maps" || violation "the mount of $1 has not seen the wrong clock"
    await "the files of $1 have the right time" has_right_time "$1"
    await "the files of another machine have the right time" has_right_time "$(observer "$1")"
}

# The leader gives files their times. A leader that restarts passes the leadership on, and that disturbs no mount.
lead_with_wrong_clock() {
    local leader
    if patience_seconds=30 try status_shows "$(observer "$1")" 3; then
        for _ in 1 2 3 4; do
            leader=$(jq --raw-output '.[] | select(.role == "leader") | .host | sub(":.*"; "")' status.json)
            if [ "$leader" = "$1" ]; then
                return
            fi
            on "$leader" systemctl restart keelfs
            await "the nodes have a leader" status_shows "$1" 3
        done
    fi
    # A node that waits for its clock is right too.
    echo "$1 does not lead while its clock is wrong"
}

# fake_clock MACHINE OFFSET: from the next boot on. All machines have the clock of the host, so only the units of keelfs see the offset.
fake_clock() {
    local disk=/run/$1/disk unit helper
    cp /usr/lib/*/faketime/libfaketimeMT.so.1 "$disk/usr/local/lib"
    echo "$2" >"$disk/etc/clock-offset"
    cp "$machine_files/units/clock.env" "$disk/etc"
    for unit in keelfs.service keelfs-.service; do
        install -D -m 644 "$machine_files/units/clock.conf" "$disk/etc/systemd/system/$unit.d/clock.conf"
    done
    # mount(8) removes LD_PRELOAD from the environment of its helper.
    for helper in "$disk"/usr/sbin/mount{,.fuse}.keelfs; do
        install "$machine_files/units/mount-with-clock" "$helper"
    done
}

correct_clock() {
    local disk=/run/$1/disk helper
    echo +0 >"$disk/etc/clock-offset"
    rm "$disk"/etc/systemd/system/*.d/clock.conf
    for helper in "$disk"/usr/sbin/mount{,.fuse}.keelfs; do
        ln -sf ../bin/keelfs "$helper"
    done
}

# has_right_time MACHINE: also for a file that has been written while the clock was wrong.
has_right_time() {
    local probe=$volumes/$1/probe-$SECONDS
    on "$1" mkdir -p "$probe" || return
    on "$1" find "$volumes/$1" '(' -path "$probe" -o -path '*-holder/log' ')' -printf '%Ts %p\n' >file-times || return
    awk -v now="$EPOCHSECONDS" '
        { print $2, "is", $1 - now, "s ahead" }
        $1 < now - 60 || $1 > now + 60 { is_wrong = 1 }
        END { exit is_wrong }' file-times
}
