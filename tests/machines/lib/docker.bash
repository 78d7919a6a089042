# Docker and Compose on the machines, with the commands and files of docs/containers.md. The containers run the programs in files/app,
# and their output goes to the journal of their machine.
# shellcheck shell=bash disable=SC2034,SC2154 # run.bash sources the files that share the variables

containers_example() {
    manual_example containers "$@"
}

# follow_on MACHINE HEADING LANGUAGE [NUMBER]: the page says that Docker takes the flags of Podman.
follow_on() {
    local commands
    commands=$(containers_example "${@:2}")
    on "$1" bash -ec "${commands//podman/docker}" >>installation
}

# follow_with_ssh HEADING: no argument in these examples needs a shell on the machine.
follow_with_ssh() {
    local commands
    commands=$(containers_example "$1" bash)
    eval "${commands//ssh /on }" >>installation
}

boot_with_docker() {
    local machine
    boot_docker_machines
    last_checks=check_containers_end
    for machine in "${machines[@]}"; do
        import_app "$machine"
    done
}

boot_docker_machines() {
    local machine
    if [ ! -e "$IMAGE/usr/sbin/dockerd" ]; then
        echo "these events need tests/run/machines --docker"
        exit 1
    fi
    # runc gives each container a keyring, and a filter for devices.
    nspawn_flags=(--system-call-filter '@keyring bpf')
    # Docker changes /proc/sys/net, which belongs to the machine. The settings of the host stay read-only.
    export SYSTEMD_NSPAWN_API_VFS_WRITABLE=network
    build_machines
    for machine in "${machines[@]}"; do
        configure_docker "$machine"
    done
    power_on "${machines[@]}"
    install_package "$PACKAGE" >installation
}

# The invitations pass the flag and the option on.
create_cluster_for_containers() {
    on keel1 keelfs setup --containers -o write-behind
    on keel1 keelfs invite | on keel2 keelfs setup --invitation -
    on keel1 keelfs invite | on keel3 keelfs setup --invitation -
    on keel1 keelfs invite --client | on web keelfs setup --invitation -
}

set_up_with_flag() {
    create_cluster_for_containers >>installation
    follow_on web 'A volume' sh
}

set_up_without_flag() {
    local machine
    create_cluster >>installation
    follow_on web 'A volume' sh
    for machine in "${machines[@]}"; do
        on "$machine" systemctl show --property After docker >order
        if grep -qE 'keelfs|srv-shared' order; then
            violation "Docker waits for keelfs on $machine, although nobody has asked for that"
        fi
    done
}

add_flag() {
    local machine
    # The remounts that follow apply this option too.
    for machine in "${machines[@]}"; do
        on "$machine" keelfs setup -o write-behind &>>installation
    done
    follow_doctor keel1 'worker.* uses the mount'
    follow_with_ssh 'Preparing the machines'
}

configure_docker() {
    local disk=/run/$1/disk
    mkdir -p "$disk"/{etc,var/lib}/docker "$disk/var/lib/containers"
    # An overlay cannot keep its changes on another overlay.
    mount -t tmpfs tmpfs "$disk/var/lib/docker"
    mount -t tmpfs tmpfs "$disk/var/lib/containers"
    echo '{"log-driver": "journald", "log-opts": {"tag": "app"}}' >"$disk/etc/docker/daemon.json"
    # Otherwise Swarm asks a registry before each start.
    echo DOCKER_SERVICE_PREFER_OFFLINE_IMAGE=1 >>"$disk/etc/default/docker"
}

# import_image MACHINE NAME PROGRAM…: the image has these programs of the machine, their libraries, and the content of /NAME.
import_image() {
    local libraries
    mapfile -t libraries < <(on "$1" ldd "${@:3}" | grep -oP '/\S+(?= \()' | sort -u)
    on "$1" cp --dereference --parents "${@:3}" "${libraries[@]}" "/$2"
    on "$1" tar -c -C "/$2" . | on "$1" docker import --change "ENV MACHINE=$1" - "$2" >>installation
}

import_app() {
    install -D --target-directory "/run/$1/disk/app/bin" "$machine_files"/app/*
    head -c 12M /dev/urandom >"/run/$1/disk/app/state"
    import_image "$1" app /bin/{bash,dd,sleep,sqlite3}
}

# This service has no order of its own, and stays failed if it starts too early.
add_listed_service() {
    local machine
    for machine in "${machines[@]}"; do
        cp "$machine_files/units/backup.service" "/run/$machine/disk/etc/systemd/system"
        on "$machine" systemctl --quiet --no-reload enable backup
        follow_on "$machine" 'Boot and shutdown' bash
    done
}

check_container_options() {
    local machine
    on keel1 keelfs snapshot create first >>installation
    for machine in "${machines[@]}"; do
        on "$machine" grep -q ' /srv/shared .*max_read=2147483647' /proc/mounts || violation "$machine does not write behind"
        on "$machine" test ! -e /srv/shared/app/.snapshots || violation "the volumes of $machine show their snapshots"
    done
}

start_compose() {
    local machine
    for machine in "${machines[@]}"; do
        on keel1 install -d -o 1000 "/srv/shared/files/$machine"
        containers_example 'Docker Compose' yaml >"/run/$machine/disk/compose.yaml"
        follow_on "$machine" 'Docker Compose' bash
    done
    await_workers
}

# container_output MACHINE: of all containers, in all boots.
container_output() {
    journalctl --directory "$1/journal" --identifier app --output cat
}

# count_printed MACHINE PATTERN
count_printed() {
    container_output "$1" | awk -v pattern="$2" '$0 ~ pattern { count++ } END { print count + 0 }'
}

# has_printed MACHINE PATTERN TIMES
has_printed() {
    [ "$(count_printed "$1" "$2")" -ge "$3" ]
}

# await_printed MACHINE PATTERN TIMES: so many more times.
await_printed() {
    await "a container on $1 prints '$2'" has_printed "$1" "$2" $(($(count_printed "$1" "$2") + $3))
}

# Twice, because the first success may have begun before the event.
await_workers() {
    local machine
    for machine in "${machines[@]}"; do
        await_printed "$machine" worked 2
    done
}

worker_of() {
    on "$1" docker ps --quiet --filter name=worker
}

worker_start_time() {
    on "$1" docker inspect --format '{{.State.StartedAt}}' "$(worker_of "$1")"
}

# restart_node MACHINE: the order must not pass the restart on to Docker.
restart_node() {
    local started
    started=$(worker_start_time "$1")
    on "$1" systemctl restart keelfs
    await_workers
    [ "$(worker_start_time "$1")" = "$started" ] || violation "the container on $1 has restarted with the node"
    if has_printed "$1" /data/ 1; then
        violation "the container on $1 has got an error"
    fi
}

# remount_node MACHINE: the node restarts once, before the containers stop. As process 1, `sleep` ignores its stop signal.
remount_node() {
    local stopped ready
    on "$1" docker run --detach --name deaf --restart always --volume /srv/shared/app:/data app sleep infinity >>installation
    prints 'container deaf .* took [0-9]+ s to stop' "$1" keelfs remount
    stopped=$(on "$1" docker inspect --format '{{.State.FinishedAt}}' deaf)
    ready=$(on "$1" systemctl show --value --property ActiveEnterTimestamp keelfs)
    [ "$(date -d "$ready" +%s)" -lt "$(date -d "$stopped" +%s)" ] || violation "the containers on $1 have waited for the node"
    on "$1" docker rm --force deaf >>installation
    await_workers
}

# wait_for_healthy_container MACHINE OTHER: the other machine does not reboot while a container fails its health check.
wait_for_healthy_container() {
    # Docker runs the check with /bin/sh.
    on "$1" docker run --detach --name ailing --restart always --volume /srv/shared/app:/data --volume /bin/bash:/bin/sh:ro \
        --health-cmd 'test -e /data/well' --health-interval 1s app sleep infinity >>installation
    # The wait lasts longer than that for any new container.
    on "$2" keelfs reboot --timeout 20s &>reboot-output && violation "$2 reboots beside an unhealthy container"
    grep --quiet 'no healthy container ailing' reboot-output || violation "reboot does not name the container: $(cat reboot-output)"
    prints 'reboots wait, because .* ailing' "$2" keelfs status
    on "$2" touch /srv/shared/app/well
    await "no reboot waits" has_no_obstacle "$2"
    on "$1" docker rm --force ailing >>installation
}

has_no_obstacle() {
    on "$1" keelfs status >last-status && ! grep 'reboots wait' last-status
}

# reboot_with_containers MACHINE…
reboot_with_containers() {
    power_off "$@"
    power_on "$@"
    check_rebooted "$@"
}

# reboot_with_late_majority SECONDS: all machines stop at once. A node and the client return so much earlier than the others.
reboot_with_late_majority() {
    local machine
    power_off "${machines[@]}"
    power_on keel1 web
    sleep "$1"
    for machine in keel1 web; do
        if on "$machine" pgrep --exact dockerd >/dev/null; then
            violation "Docker has started on $machine before the mount"
        fi
    done
    power_on keel2 keel3
    check_rebooted "${machines[@]}"
}

# check_rebooted MACHINE…
check_rebooted() {
    local machine
    await_workers
    for machine; do
        await "the listed service of $machine has found its files" on "$machine" systemctl is-active backup
        on "$machine" cmp /app/state "/srv/shared/files/$machine/state" || violation "what $machine has saved at shutdown is lost"
        on "$machine" rm -f "/srv/shared/files/$machine/state"
        on "$machine" sync /srv/shared
    done
}

# kill_mounts_of_containers MACHINE…: the workers continue after an error, so keelfs must restart them.
kill_mounts_of_containers() {
    local machine
    for machine; do
        on "$machine" kill -KILL "$(mount_process "$machine")"
    done
    for machine; do
        await_printed "$machine" worked 2
        await "status names the worker of $machine" prints "$(worker_of "$machine")" keel2 keelfs status
    done
    await_workers
}

# The containers of the last node and of the client continue without a command of their own.
recover_below_containers() {
    on keel2 dd if=/usr/bin/bash of=/srv/shared/precious conv=fsync status=none
    # If a mount still had a delegation, the recovered cluster would rightly warn of lost changes for an hour.
    await "no mount has a delegation" has_no_delegation
    on keel2 keelfs check >replicas
    lose_majority repeat_backup_job
    await_printed keel2 worked 2
    await_printed web worked 2
}

has_no_delegation() {
    on keel2 keelfs sessions --json | jq --exit-status 'length > 0 and all(has("borrowed") and .borrowed == null)'
}

# The job has failed with the mount of the old cluster. keelfs reports a job, and leaves the restart to its owner.
repeat_backup_job() {
    await "status names the job" prints 'systemctl restart backup.service' keel2 keelfs status
    on keel3 systemctl restart backup.service
}

check_containers_end() {
    local machine
    for machine in "${machines[@]}"; do
        if has_printed "$machine" 'the volume is empty' 1; then
            violation "a container on $machine has seen an empty volume"
        fi
    done
    on keel2 keelfs check >replicas || violation "the replicas differ"
}
