# What stops before the mount and starts after it, with real Docker and systemd: the events of the file `order`. One node and one
# client are enough for them.
# shellcheck shell=bash disable=SC2016,SC2034,SC2154 # run.bash sources the files that share the variables

boot_node_and_client() {
    local machine
    machines=(keel1 web)
    boot_with_docker
    last_checks=check_stopped_users
    on keel1 keelfs setup --containers -o write-behind >>installation
    on keel1 keelfs invite --client | on web keelfs setup --invitation - >>installation
    # Here only the start is tested, so nothing may kill the users of a mount. Errors make them exit instead.
    on web sed -i -E 's/,restart//; s/_netdev/&,soft,timeout=2s/' /etc/fstab
    for machine in "${machines[@]}"; do
        on "$machine" keelfs remount >>installation
    done
}

# It exits at the first error, and needs a second to save its state, without a sync.
user_of_mount='trap "sleep 1; echo saved >>$0/saves; exit" TERM; while echo "$EPOCHREALTIME" >"$0/alive"; do sleep 0.5; done; exit 1'

# run_user MACHINE NAME SOURCE
run_user() {
    on "$1" mkdir "/srv/shared/$1/$2"
    on "$1" docker run --detach --name "$2" --network none --restart unless-stopped --mount "type=bind,src=$3/$2,dst=/data" \
        app bash -c "$user_of_mount" /data >>installation
}

# install_user MACHINE NAME SETTING: a listed service.
install_user() {
    on "$1" mkdir "/srv/shared/$1/$2"
    printf '%s\n' '[Unit]' "$3" '[Service]' "ExecStart=bash /user /srv/shared/$1/$2" KillMode=mixed Restart=always \
        '[Install]' WantedBy=multi-user.target >"/run/$1/disk/etc/systemd/system/$2.service"
    echo "$2.service" >>"/run/$1/disk/etc/keelfs/containers"
    on "$1" systemctl --quiet enable --now "$2"
}

start_users_of_mount() {
    local machine
    for machine in "${machines[@]}"; do
        on "$machine" mkdir -p "/srv/shared/$machine" /var/my-www
        echo "/srv/shared/$machine /var/my-www none bind,_netdev,nofail 0 0" >>"/run/$machine/disk/etc/fstab"
        echo "${user_of_mount//\$0/\$1}" >"/run/$machine/disk/user"
        on "$machine" systemctl daemon-reload
        on "$machine" systemctl start /var/my-www
        run_user "$machine" direct "/srv/shared/$machine"
        run_user "$machine" bound /var/my-www
        run_user "$machine" stopped "/srv/shared/$machine"
        on "$machine" docker stop stopped >>installation
        on "$machine" docker run --detach --name innocent --network none --init app sleep infinity >>installation
        install_user "$machine" restarting ''
        install_user "$machine" requiring RequiresMountsFor=/var/my-www
        await_users "$machine"
    done
}

await_users() {
    local user
    for user in direct bound restarting requiring; do
        await "$1 has its mount" on "$1" rm -f "/srv/shared/$1/$user/alive"
        await "the user '$user' of $1 works" on "$1" test -e "/srv/shared/$1/$user/alive"
    done
}

# check_saves MACHINE: each user has saved once since the last check.
check_saves() {
    local user
    for user in direct bound restarting requiring; do
        [ "$(on keel1 cat "/srv/shared/$1/$user/saves")" = saved ] || violation "the user '$user' of $1 has not saved once"
        on keel1 rm -f "/srv/shared/$1/$user/saves"
    done
}

forget_saves() {
    on "$1" sh -c "rm -f /srv/shared/$1/*/saves"
}

# container_is MACHINE NAME STATUS
container_is() {
    [ "$(on "$1" docker inspect --format '{{.State.Status}}' "$2")" = "$3" ]
}

remount_under_users() {
    local old innocent
    old=$(mount_process "$1")
    innocent=$(on "$1" docker inspect --format '{{.State.StartedAt}}' innocent)
    prints 'used by .*sh \(process' "$1" sh -c 'cd /var/my-www; keelfs remount; true'
    on "$1" docker pause direct >>installation
    prints 'container direct .* is paused' "$1" sh -c 'keelfs remount; true'
    on "$1" docker unpause direct >>installation
    on "$1" sed -i 's/^options = \[/&"notify", /; /fuse.keelfs/s/_netdev/&,notify/' /etc/keelfs/keelfs.toml /etc/fstab
    on "$1" keelfs remount >>installation
    on "$1" test ! -e "/proc/$old" || violation "the old mount of $1 still runs"
    on "$1" grep -q notify "/proc/$(mount_process "$1")/cmdline" || violation "the mount of $1 lacks the new option"
    await_users "$1"
    check_saves "$1"
    [ "$(on "$1" docker inspect --format '{{.State.StartedAt}}' innocent)" = "$innocent" ] ||
        violation "a container without a volume was restarted on $1"
}

# The repair is the only command.
boot_with_broken_node() {
    on keel1 sed -i '1i mistake = true' /etc/keelfs/keelfs.toml
    power_off keel1
    power_on keel1
    await "Docker has given up" container_is keel1 direct exited
    await "systemd has given up" on keel1 systemctl is-failed restarting
    on keel1 sed -i 1d /etc/keelfs/keelfs.toml
    on keel1 systemctl restart keelfs
    await_users keel1
    await_users web
}

boot_with_broken_mount() {
    on keel1 sed -i 's|^options = \[|&"metrics=127.0.0.1:7790", "metrics_password=/password", |' /etc/keelfs/keelfs.toml
    power_off keel1
    power_on keel1
    await "status gives the error of the mount" prints 'mount at /srv/shared is down: .*/password' keel1 keelfs status
    on keel1 sh -c 'umask 077; echo swordfish >/password'
    on keel1 systemctl restart keelfs
    await_users keel1
    await_users web
}

kill_mount_under_users() {
    on "$1" kill -KILL "$(mount_process "$1")"
    await_users "$1"
}

# The mount stays the same, and fails for a while.
cut_off_soft_client() {
    ip link set dev web down
    await "Docker has given up" container_is web direct exited
    ip link set dev web up
    await_users web
}

# The containers outlive Docker, and the link ends with a unit that has no order of its own.
shut_down_behind_vpn() {
    printf '%s\n' '[Service]' Type=oneshot RemainAfterExit=yes ExecStart=true 'ExecStop=ip link set eth0 down' \
        >/run/web/disk/etc/systemd/system/wg-quick@.service
    on web systemctl daemon-reload
    on web systemctl start wg-quick@test
    on web sed -i 's/^{/&"live-restore": true, /' /etc/docker/daemon.json
    on web systemctl reload docker
    await "Docker has read its settings" prints true web docker info --format '{{.LiveRestoreEnabled}}'
    forget_saves web
    power_off web
    check_saves web
    power_on web
    await_users web
}

check_stopped_users() {
    local machine
    for machine in "${machines[@]}"; do
        container_is "$machine" stopped exited || violation "a container that was stopped on $machine has started"
        if journalctl --directory "$machine/journal" --quiet --grep 'ordering cycle'; then
            violation "the units of $machine have a cycle"
        fi
    done
}
