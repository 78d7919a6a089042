# Upgrades, remounts and reboots that begin on all machines in the same second, and the way back to an earlier release. The commands
# arrive through real ssh. The machines run the logger of files/services, and the recipes for cron.
# shellcheck shell=bash disable=SC2016,SC2029,SC2034,SC2154 # run.bash sources the files that share the variables

# The ssh of each machine's command.
declare -A logins=()
install_command='dpkg --force-confold -i keelfs.deb'

# --- the machines

# use_five_nodes: an event before `set_up_turns`.
use_five_nodes() {
    machines=(keel1 keel2 keel3 keel4 keel5 web)
    cluster_nodes=(keel1 keel2 keel3 keel4 keel5)
    addresses+=([keel4]=10.79.0.5 [keel5]=10.79.0.6)
}

# The cluster runs the earlier release. keel1 writes behind, and keel2 delays each shutdown by 30 s.
set_up_turns() {
    local machine
    last_checks=check_turns
    patience_seconds=400
    mount_options[keel1]=write-behind
    build_machines
    start_receiver
    allow_ssh
    delay_shutdown keel2
    power_on "${machines[@]}"
    {
        install_package "${EARLIER_PACKAGE:?these events need tests/run/machines --upgrade-from}"
        create_cluster
        for machine in "${cluster_nodes[@]:3}"; do
            on keel1 keelfs invite | on "$machine" keelfs setup --invitation -
        done
        create_volumes
    } >installation
    for machine in "${machines[@]}"; do
        install_services "$machine" logger
        cp "$PACKAGE" "/run/$machine/disk/root/keelfs.deb"
    done
    await_calm
    watch_majority &
}

allow_ssh() {
    local machine
    ssh-keygen -q -t ed25519 -N '' -f key
    for machine in "${machines[@]}"; do
        install -D -m 600 key.pub "/run/$machine/disk/root/.ssh/authorized_keys"
        systemctl --quiet --root "/run/$machine/disk" unmask systemd-logind.service
        printf 'Host %s\n  HostName %s\n' "$machine" "${addresses[$machine]}"
    done >ssh-settings
    printf '%s\n' 'Host *' 'User root' "IdentityFile $RECORDS/key" 'StrictHostKeyChecking no' 'UserKnownHostsFile /dev/null' \
        'LogLevel error' 'BatchMode yes' 'ConnectTimeout 20' 'ServerAliveInterval 20' >>ssh-settings
}

# As unattended-upgrades does while it installs a package.
delay_shutdown() {
    local disk=/run/$1/disk
    printf '[Login]\nInhibitDelayMaxSec=30\n' >>"$disk/etc/systemd/logind.conf"
    cp "$machine_files/units/inhibitor.service" "$disk/etc/systemd/system"
    systemctl --quiet --root "$disk" enable inhibitor.service
}

# Records each moment at which too few nodes listen. This asks the kernel, and so believes nothing that keelfs says.
watch_majority() {
    local machine sockets=() listening
    for machine in "${cluster_nodes[@]}"; do
        ip netns exec "$machine" sleep infinity &
        sockets+=("/proc/$!/net/tcp" "/proc/$!/net/tcp6")
    done
    sleep 1
    while sleep 0.05; do
        # The machines are read one after another, and meanwhile one node may start and the next one stop. So all are read twice, and a
        # node is down only if it is missing both times. The pattern is the port 7700, in the state LISTEN.
        listening=$({ grep --files-with-matches ':1E14 0*:0000 0A' "${sockets[@]}" "${sockets[@]}" || true; } | cut -d / -f 3 | sort -u | wc -l)
        if [ $((2 * listening)) -le ${#cluster_nodes[@]} ]; then
            echo "$(date +%T.%N) only $listening nodes listen" >>minorities
        fi
    done
}

# begin_on MACHINE COMMAND: the output goes to MACHINE/said.
begin_on() {
    : >"$1/said"
    command ssh -F ssh-settings -n "$1" "$2" >>"$1/said" 2>&1 &
    logins[$1]=$!
}

# expect_exit MACHINE CODE…: waits for the end of the machine's command.
expect_exit() {
    local code=0
    wait "${logins[$1]}" || code=$?
    sed "s/^/$(date +%T) $1: /" "$1/said" >>commands
    if [[ " ${*:2} " != *" $code "* ]]; then
        violation "the command on $1 has exited with $code: $(cat "$1/said")"
    fi
}

# has_said MACHINE PATTERN
has_said() {
    grep --extended-regexp -- "$2" "$1/said"
}

expect_said() {
    has_said "$@" >/dev/null || violation "the command on $1 has not said \"$2\", but: $(cat "$1/said")"
}

is_off() {
    [ ! -e "/proc/${supervisors[$1]}" ]
}

# boot_again MACHINE…: a container does not boot by itself after a reboot. Returns when each has booted once.
boot_again() {
    local machine deadline=$((SECONDS + patience_seconds))
    local -A waiting=()
    for machine; do
        waiting[$machine]=yes
    done
    while [ ${#waiting[@]} != 0 ]; do
        if [ $SECONDS -ge $deadline ]; then
            violation "${!waiting[*]} have not rebooted"
            exit 1
        fi
        sleep 0.2
        for machine in "${!waiting[@]}"; do
            if is_off "$machine"; then
                power_on "$machine"
                unset "waiting[$machine]"
            fi
        done
    done
}

# Prints what changes when the service restarts.
run_of() {
    on "$1" systemctl show --value --property InvocationID "$2"
}

# runs_of_nodes MACHINE…
runs_of_nodes() {
    local machine
    for machine; do
        run_of "$machine" keelfs
    done
}

await_calm() {
    local machine
    touch waiting-since
    await "the cluster is healthy" prints '^healthy' web keelfs status
    for machine in "${machines[@]}"; do
        await "the logger of $machine works" has_progress "$machine/logger"
    done
}

# --- rounds

# rounds NUMBER EVENT: no round may cost the majority, or disturb the logger of the client.
rounds() {
    local round run begun=$SECONDS
    run=$(run_of web app-logger)
    for ((round = 1; round <= $1; round++)); do
        runs_of_nodes "${cluster_nodes[@]}" >former-runs
        "$2"
        await_calm
        if runs_of_nodes "${cluster_nodes[@]}" | grep --quiet --file former-runs; then
            violation "round $round has not restarted all nodes"
        fi
        check_majority
    done
    [ "$(run_of web app-logger)" = "$run" ] || violation "the logger on web has seen an error"
    echo "$1 rounds in $((SECONDS - begun)) s"
}

# at_once COMMAND MACHINE…
at_once() {
    local machine
    for machine in "${@:2}"; do
        begin_on "$machine" "$1"
    done
    for machine in "${@:2}"; do
        expect_exit "$machine" 0
    done
}

upgrade_at_once() {
    at_once "$install_command" "${machines[@]}"
    check_restarts_apart
}

remount_at_once() {
    at_once 'keelfs remount' "${cluster_nodes[@]}"
    check_restarts_apart
}

reboot_at_once() {
    local machine
    for machine in "${cluster_nodes[@]}"; do
        begin_on "$machine" "$(manual_example operating Rebooting bash)"
    done
    boot_again "${cluster_nodes[@]}"
    for machine in "${cluster_nodes[@]}"; do
        # ssh exits with 255 if the shutdown has closed the connection.
        expect_exit "$machine" 0 255
        expect_said "$machine" '^ordering the reboot'
    done
    await "cron suspects no node" is_no_node_suspected
}

# The recipes report a node that is down at most of their checks, whatever the reason. Rounds of reboots without a pause would be such
# a case. So the next round waits until the client's checks have seen that the nodes are back.
is_no_node_suspected() {
    on web cat /run/keelfs-mail /run/keelfs-ping /run/keelfs-push | jq --exit-status --slurp 'all(.differences == {})'
}

# ansible ARGUMENT…: with the group `keelfs` of the nodes.
ansible() {
    printf '%s\n' '[keelfs]' "${cluster_nodes[@]}" >inventory
    LC_ALL=C.UTF-8 ANSIBLE_HOME=$RECORDS/ansible ANSIBLE_REMOTE_USER=root ANSIBLE_SSH_ARGS="-F $RECORDS/ssh-settings" \
        command ansible --inventory inventory "$@" </dev/null 2>&1 | cat >>commands
}

upgrade_with_ansible() {
    ln -sf "$PACKAGE" keelfs.deb
    follow_page upgrades Upgrading bash
}

reboot_with_ansible() {
    follow_page operating Rebooting bash 2 &
    local playing=$!
    boot_again "${cluster_nodes[@]}"
    wait $playing || violation "Ansible has failed: $(tail commands)"
}

# The line for unattended-upgrades, but in each minute instead of at night.
reboot_by_cron() {
    local machine
    for machine in "${cluster_nodes[@]}"; do
        manual_example operating Rebooting cron | sed 's/^0 4 /* * /' >"/run/$machine/disk/etc/cron.d/reboot"
        on "$machine" touch /run/reboot-required
    done
    boot_again "${cluster_nodes[@]}"
    rm /run/keel?/disk/etc/cron.d/reboot
}

# --- obstacles

# Lets the node of keel1 run a program that differs from that of the package, by one byte at its end.
run_other_program() {
    ssh keel1 'cd /usr/bin && cp keelfs other && echo >>other && mv other keelfs && systemctl restart keelfs'
    await_calm
}

# With keel3 dead, all three commands leave the nodes of keel1 and keel2 alone.
wait_beside_dead_node() {
    run_other_program
    runs_of_nodes keel1 keel2 >former-runs
    lose keel3
    begin_on keel1 "$install_command"

    begin_on keel2 'keelfs remount --timeout 10s'
    expect_exit keel2 1
    expect_said keel2 'node 3 .*--force.*Nothing was changed'
    begin_on keel2 'keelfs reboot --timeout 10s'
    expect_exit keel2 5
    expect_said keel2 'node 3 .*Nothing was changed'
    interrupt keel2 'keelfs reboot'
    interrupt keel2 'keelfs remount'
    interrupt_without_terminal keel2 'keelfs reboot'
    interrupt keel2 "$install_command"
    expect_said keel2 'interrupted; run dpkg --configure --pending'

    # A client needs no turn.
    begin_on web 'keelfs reboot --timeout 0'
    boot_again web
    expect_exit web 0 255

    # This takes the full five minutes.
    expect_exit keel1 0
    expect_said keel1 'keeps running the previous program.*node 3 .*dpkg-reconfigure keelfs'
    prints 'dpkg-reconfigure keelfs' keel1 keelfs status || violation "status does not say how to finish the upgrade"
    prints 'systemctl restart keelfs.service' keel1 needrestart -r a || violation "needrestart does not defer the node"
    runs_of_nodes keel1 keel2 | cmp --quiet former-runs || violation "a second node was stopped"
    check_majority

    has_told keel1 'node 3 (keel3): ' >/dev/null || violation "cron has not reported the dead node"
    power_on keel3
    begin_on keel1 'dpkg-reconfigure keelfs'
    begin_on keel2 'dpkg --configure --pending'
    expect_exit keel1 0
    expect_exit keel2 0
    if runs_of_nodes keel1 keel2 | grep --quiet --file former-runs; then
        violation "the commands that finish an upgrade have not restarted both nodes"
    fi
    if prints dpkg-reconfigure keel1 keelfs status >/dev/null; then
        violation "the node still runs the previous program"
    fi
    forget_news
}

# interrupt MACHINE COMMAND: presses Ctrl-C in a terminal, once the command waits.
interrupt() {
    : >"$1/said"
    {
        await "the command on $1 waits" has_said "$1" 'waiting for the turn.*node 3 '
        printf '\003'
    } | command ssh -F ssh-settings -tt "$1" "$2" >>"$1/said" 2>&1 || true
    sed "s/^/$(date +%T) $1: /" "$1/said" >>commands
    await "the command on $1 has ended" is_idle "$1"
}

# interrupt_without_terminal MACHINE COMMAND: ends ssh, which sends the command no signal.
interrupt_without_terminal() {
    begin_on "$@"
    await "the command on $1 waits" has_said "$1" 'waiting for the turn.*node 3 '
    await "status shows the wait" prints "\\($1\\) waits for its turn" "$1" keelfs status
    kill "${logins[$1]}"
    wait "${logins[$1]}" || true
    await "the command on $1 has ended" is_idle "$1"
}

is_idle() {
    ! on "$1" pgrep --full 'keelfs (reboot|remount|systemd restart)|^dpkg'
}

# Waits until cron has reported the end of a fault everywhere, and discards the messages.
forget_news() {
    local machine
    await_calm
    for machine in "${machines[@]}"; do
        if [ -s "$machine/mail" ]; then
            await "$machine has reported the end" grep '^healthy' "$machine/mail"
        fi
    done
    # The other recipes of a machine may take a moment longer.
    sleep 10
    truncate --size 0 push ping ./*/mail
}

# kill_in_turn MACHINE: keel2 has the turn while its shutdown is delayed, and keel3 waits.
# One of them is killed, and then keel1 must get a turn.
kill_in_turn() {
    local begun
    begin_on keel2 'keelfs reboot'
    await "keel2 has the turn" has_said keel2 'this machine reboots'
    begin_on keel3 'keelfs reboot'
    await "keel3 waits" has_said keel3 'waiting for the turn.*node 2 '
    lose "$1"
    power_on "$1"
    begun=$SECONDS
    if [ "$1" = keel3 ]; then
        boot_again keel2
    else
        boot_again keel3
    fi
    at_once 'keelfs remount --timeout 2m' keel1
    echo "the other machines were done $((SECONDS - begun)) s after the boot"
    await_calm
}

# `systemctl reboot` does not wait, but others wait for it. A service makes the shutdown of keel1 slow.
wait_for_plain_reboot() {
    on keel1 systemd-run --quiet --property 'ExecStop=/bin/sleep 15' sleep infinity
    begin_on keel1 'systemctl reboot'
    await "the shutdown is shown" prints 'its machine is shutting down' web keelfs status
    begin_on keel3 'keelfs remount'
    boot_again keel1
    expect_exit keel3 0
    expect_said keel3 'node 1 \(keel1\) is shutting down'
    await_calm
    check_majority
}

# After its reboot, keel3 has a service whose start lasts until /run/may-start exists. keel1 must wait for that service.
wait_for_slow_service() {
    cp "$machine_files/units/slow.service" /run/keel3/disk/etc/systemd/system
    on keel3 systemctl --quiet enable slow
    begin_on keel3 'keelfs reboot'
    await "keel3 has the turn" has_said keel3 '^ordering the reboot'
    begin_on keel1 'keelfs reboot'
    boot_again keel3
    await "keel1 waits" has_said keel1 'node 3 .* does not run slow.service'
    on keel3 touch /run/may-start
    boot_again keel1
    on keel3 systemctl --quiet disable --now slow
    await_calm
    check_majority
    await "cron suspects no node" is_no_node_suspected
}

# An administrator forbids restarts by the scripts of packages.
upgrade_under_policy() {
    run_other_program
    runs_of_nodes keel1 >former-runs
    printf '#!/bin/sh\nexit 101\n' | install /dev/stdin /run/keel1/disk/usr/sbin/policy-rc.d
    at_once "$install_command" keel1
    expect_said keel1 'keeps running the previous program, because policy-rc.d'
    runs_of_nodes keel1 | cmp --quiet former-runs || violation "the node was restarted against the policy"
    rm /run/keel1/disk/usr/sbin/policy-rc.d
    follow_doctor keel1 'another program than the installed one'
}

# The owner has deleted files of a running node. No advice may end that node.
refuse_without_identity() {
    local identity=/var/lib/keelfs/identity.toml
    on keel1 mv "$identity" /root/identity
    begin_on keel1 'keelfs reboot --timeout 1s'
    expect_exit keel1 5
    expect_said keel1 'no usable identity.toml.*Do not stop the node'
    on keel1 mv /root/identity "$identity"
    await_calm
}

# --- the way back

# has_format NUMBER
has_format() {
    prints "^keelfs_state_format $1\$" keel1 keelfs metrics
}

hold_format() {
    follow_page upgrades 'Going back' sh
}

# expect_hold FORMAT
expect_hold() {
    # Without a hold, the format rises within a second or two.
    sleep 10
    has_format "$1" || violation "the format is not held at $1"
    prints "the format is held at $1 instead of.*release-format" web keelfs status || violation "status does not show the hold"
}

# Uses the features of the running release, and records the result in `contents`.
use_cluster() {
    local directory=/srv/shared/used-$SECONDS
    ssh keel1 "cp -a /etc/apt $directory && cd $directory && cp /usr/bin/bash large && ln large link && keelfs sync ."
    ssh keel2 "cd $directory && sqlite3 db 'create table t(a); insert into t values(1)' && echo a >brief && keelfs ttl brief 1d"
    on web keelfs snapshot create "${directory##*/}"
    list_contents >contents
} >>installation

list_contents() {
    local name
    {
        ssh web 'cd /srv/shared && tar --create --sort=name --xattrs used-* --pax-option delete=atime,delete=ctime'
        for name in $(ssh web 'cd /srv/shared && echo used-*'); do
            ssh web "keelfs ls /$name --snapshot $name && keelfs read /$name/db --snapshot $name"
        done
    } | md5sum
}

go_back() {
    local machine line
    dpkg-deb --extract "$EARLIER_PACKAGE" earlier
    line=$(manual_example upgrades 'Going back' bash)
    for machine in "${machines[@]}"; do
        cp "$EARLIER_PACKAGE" "/run/$machine/disk/root/earlier.deb"
    done
    at_once "$line" "${machines[@]}"
    at_once 'keelfs remount' "${machines[@]}"
    await_calm
    for machine in "${cluster_nodes[@]}"; do
        on "$machine" cat "/proc/$(on "$machine" systemctl show --value --property MainPID keelfs)/exe" |
            cmp --quiet earlier/usr/bin/keelfs || violation "the node of $machine does not run the earlier release"
    done
    list_contents | cmp --quiet contents || violation "the files differ after the way back"
    on keel1 keelfs check --data >>installation || violation "keelfs check --data has exited with $? after the way back"
    check_majority
}

# The installed release is too old for an upgrade under use.
refuse_upgrade_under_use() {
    local before
    before=$(runs_of_nodes "${cluster_nodes[@]}")
    at_once "$install_command" keel1
    expect_said keel1 'stop all nodes and upgrade them together'
    [ "$(runs_of_nodes "${cluster_nodes[@]}")" = "$before" ] || violation "the installation has restarted a node"
    await_calm
}

upgrade_stopped_cluster() {
    at_once 'systemctl stop app-logger' "${machines[@]}"
    check_majority
    cp "$PACKAGE" keelfs.deb
    follow_page upgrades 'From an older release' bash
    allow_minority
    at_once 'systemctl start app-logger' "${machines[@]}"
    await_calm
    list_contents | cmp --quiet contents || violation "the files differ after the upgrade"
}

# release_format FORMAT: the one that must follow.
release_format() {
    follow_page upgrades 'Going back' sh 2
    await "the format rises" has_format "$1"
    list_contents | cmp --quiet contents || violation "the files differ in the new format"
}

# --- checks

check_majority() {
    if [ -e minorities ]; then
        violation "the majority was lost: $(head -n 1 minorities)"
        mv minorities "minorities-$SECONDS"
    fi
}

# A restart is too short for `watch_majority` to be sure to see it. But systemd has the times at which each node has begun to stop, and
# was ready again. The machines share one clock.
check_restarts_apart() {
    local machine property
    for machine in "${cluster_nodes[@]}"; do
        for property in ActiveExitTimestampMonotonic ActiveEnterTimestampMonotonic; do
            on "$machine" systemctl show --value --property $property keelfs
        done | xargs
    done | sort --numeric-sort >restarts
    awk '$1 < ready { exit 1 } { ready = $2 }' restarts || violation "two nodes have restarted at the same time: $(xargs <restarts)"
}

# A machine that is killed beside a reboot may cost the majority. No turn can prevent that.
allow_minority() {
    rm -f minorities
}

start_recipes() {
    paste_recipes "${machines[@]}"
    await "a ping arrives" test -s ping
}

stop_recipes() {
    check_silence
    rm /run/*/disk/etc/cron.d/keelfs
    truncate --size 0 ping
}

check_turns() {
    local machine
    for machine in "${machines[@]}"; do
        on "$machine" systemctl stop app-logger
    done
    for machine in "${machines[@]}"; do
        check_log "$machine"
    done
    check_majority
    check_silence
    check_replicas
    echo "checked $(cat ./*/logger | wc -l) synced lines"
}
