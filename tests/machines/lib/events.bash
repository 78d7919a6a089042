# What happens to the machines. An event ends when all services work again; `power_off_all` ends with `boot_all`.
# shellcheck shell=bash disable=SC2034,SC2154 # run.bash sources the files that share the variables

declare -A mount_options=([keel1]=rw [keel2]=rw [keel3]=rw [web]=rw)

# wait_and_restart MACHINE…: an event before `set_up`. These mounts treat an outage as those of `keelfs setup --containers` do.
wait_and_restart() {
    local machine
    for machine; do
        mount_options[$machine]+=,restart
    done
}

# set_up MACHINE…: these machines write behind.
set_up() {
    local machine
    for machine; do
        mount_options[$machine]=${mount_options[$machine]/rw/write-behind}
    done
    build_machines
    power_on "${machines[@]}"
    {
        install_package "${EARLIER_PACKAGE:-$PACKAGE}"
        create_cluster
        create_volumes
    } >installation
    for machine in "${machines[@]}"; do
        install_services "$machine" logger reader database saver
    done
    has_apps=yes
    if [ -n "$EARLIER_PACKAGE" ]; then
        install_package "$PACKAGE" >>installation
    fi
    await_services
}

# cut_off MACHINE SECONDS: the other machines may need its database meanwhile.
cut_off() {
    allow_loss "$1"
    disconnect "$1"
    sleep "$2"
    reconnect "$1"
    await_services
}

# cut_off_and_initialize MACHINE SECONDS: meanwhile, two services start that write a default if their file is missing, and one that
# has optional settings in the mount.
cut_off_and_initialize() {
    install_initializers "$1"
    cut_off "$@" &
    sleep 5
    on "$1" systemctl start --no-block initialize@{present,missing} configured
    wait $!
    check_initializers "$1"
    on "$1" grep --quiet default /srv/shared/missing || violation "a service has not created its missing file"
}

install_initializers() {
    cp "$machine_files"/units/{initialize@,configured,early}.service "/run/$1/disk/etc/systemd/system"
    on "$1" systemctl daemon-reload
    on "$1" sh -c 'cd /srv/shared && echo precious >present && echo SETTING=chosen >settings && sync present settings'
}

# initialize_at_boot MACHINE…: these services start at the next boot, without any order. `check_initializers` must follow.
initialize_at_boot() {
    local machine
    for machine; do
        install_initializers "$machine"
        on "$machine" systemctl --quiet add-wants multi-user.target initialize@present configured early
    done
}

# check_initializers MACHINE…
check_initializers() {
    local machine
    for machine; do
        await "the services have ended" has_no_jobs "$machine"
        if on "$machine" systemctl --quiet is-failed initialize@present || [ "$(on "$machine" cat /srv/shared/present)" != precious ]; then
            violation "a service of $machine has taken its file for missing"
        fi
        on "$machine" grep --quiet chosen /setting || violation "a service of $machine has run without its settings"
        on "$machine" rm -f /setting
    done
}

has_no_jobs() {
    [ -z "$(on "$1" systemctl list-jobs --no-legend 'initialize@*' configured.service)" ]
}

# pause MACHINE SECONDS
pause() {
    allow_loss "$1"
    echo 1 >"/sys/fs/cgroup/$1/cgroup.freeze"
    sleep "$2"
    echo 0 >"/sys/fs/cgroup/$1/cgroup.freeze"
    await_services
}

# slow_link MACHINE SECONDS RATE: an upload fills the link meanwhile.
slow_link() {
    local upload=/srv/shared/$1/saver/upload uploader
    set_rate "$1" "$3"
    on "$1" dd if=/state of="$upload" bs=100k conv=fsync status=none &
    uploader=$!
    sleep "$2"
    set_rate "$1" "$link_rate"
    wait $uploader || violation "an upload over the slow link of $1 has failed"
    on "$1" cmp /state "$upload" || violation "the upload of $1 is incomplete"
    await_services
}

# kill_mounts MACHINE…
kill_mounts() {
    local machine
    for machine; do
        allow_loss "$machine"
        expect killed "$machine"
        on "$machine" kill -KILL "$(mount_process "$machine")"
    done
    await_services
}

# power_off_one MACHINE: and boot it again.
power_off_one() {
    local observer=keel1 nodes=2
    case $1 in
        keel1) observer=keel2 ;;
        web) nodes=3 ;;
    esac
    note_sessions "$1"
    power_off "$1"
    check_sessions_closed $observer
    await "status shows $nodes nodes" status_shows $observer $nodes
    power_on "$1"
    check_saved "$1"
    await_services
}

# fail_in_turn FIRST SECOND: the second data node is cut off before the first one has caught up, so the witness must help.
fail_in_turn() {
    power_off "$1"
    on web dd if=/state of=/srv/shared/missed bs=1M conv=fsync status=none
    on web keelfs status >kept
    grep 'is a witness, and keeps' kept
    allow_loss "$2"
    disconnect "$2"
    power_on "$1"
    await "$1 has the file that it has missed" on "$1" cp /srv/shared/missed /missed
    cmp /run/web/disk/state "/run/$1/disk/missed" || violation "$1 has read wrong data"
    reconnect "$2"
    await_services
}

# power_off_all MACHINE: this machine saves last, when the others have nothing left to do.
power_off_all() {
    note_sessions "${machines[@]}"
    touch "$1/saves-late"
    power_off "${machines[@]}"
    rm "$1/saves-late"
}

# boot_all SECONDS MACHINE…: in this order. The second node, which completes the majority, comes so much later.
boot_all() {
    local seconds=$1 machine nodes=0 early=()
    for machine in "${@:2}"; do
        if [ "$machine" != web ]; then
            nodes=$((nodes + 1))
            if [ $nodes = 2 ]; then
                wait_without_majority "$seconds" "${early[@]}"
            fi
        fi
        power_on "$machine"
        early+=("$machine")
    done
    check_sessions_closed keel1
    check_saved "${machines[@]}"
    await_services
}

# wait_without_majority SECONDS MACHINE…
wait_without_majority() {
    local machine waits=()
    sleep "$1" &
    waits+=($!)
    # The checks take as long as the timeout of a mount.
    if [ "$1" -ge 30 ]; then
        for machine in "${@:2}"; do
            check_without_majority "$machine" &
            waits+=($!)
        done
    fi
    wait "${waits[@]}"
}
