# The Compose file of files/compose on a node and on a client, with Swarm and Podman beside it: the events of the story `stack`. After each
# event, each service must store into the cluster again, or `keelfs status` must name it with a command that helps.
# shellcheck shell=bash disable=SC2016,SC2034,SC2154 # run.bash sources the files that share the variables

stack_hosts=(keel2 web)
self_healing=(short reloaded named fragile backup vpn podman quadlet)

start_stacks() {
    local machine
    machines=(keel1 "${stack_hosts[@]}")
    boot_with_docker
    last_checks=check_stacks_end
    {
        on keel1 keelfs setup --containers -o write-behind
        on keel1 keelfs invite | on keel2 keelfs setup --invitation -
        on keel1 keelfs invite --client | on web keelfs setup --invitation -
        for machine in "${stack_hosts[@]}"; do
            on "$machine" mkdir "/srv/shared/$machine"
            on "$machine" env "VOLUME=/srv/shared/$machine" docker-compose -p stack -f - up --detach <"$machine_files/compose/compose.yaml"
            on "$machine" docker stop stopped
            start_podman "$machine"
        done
        on keel2 docker swarm init
        on keel2 docker service create --detach --no-resolve-image --name task --restart-condition on-failure --network host \
            --mount type=bind,src=/srv/shared/keel2,dst=/data app storer /data/task
    } &>>installation
    stores keel2 task
    check_stacks
}

has_quadlets() {
    on "$1" test -e /usr/libexec/podman/quadlet
}

start_podman() {
    local etc=/run/$1/disk/etc
    # A machine cannot raise its limits.
    printf '[containers]\ndefault_ulimits = ["nofile=1024:1024", "nproc=1024:1024"]\n' >"$etc/containers/containers.conf"
    if ! has_quadlets "$1"; then
        # The crun of that release insists on raising one.
        printf '[engine]\nruntime = "runc"\n' >>"$etc/containers/containers.conf"
    fi
    on "$1" tar -c -C /app . | on "$1" podman import - app
    on "$1" podman run --detach --name podman --restart always --pull never --network none --pids-limit 0 \
        --volume "/srv/shared/$1:/data" app storer /data/podman
    on "$1" systemctl enable --now podman-restart
    if has_quadlets "$1"; then
        install -D -m 644 --target-directory "$etc/containers/systemd" "$machine_files/compose/quadlet.container"
        on "$1" systemctl daemon-reload
    else
        cp "$machine_files/compose/quadlet.service" "$etc/systemd/system"
        echo quadlet >>"$etc/keelfs/containers"
        on "$1" systemctl enable quadlet
    fi
    on "$1" systemctl start quadlet
}

# stores MACHINE SERVICE…: asks the cluster, because a container may store into a local directory of the same name.
stores() {
    local service
    for service in "${@:2}"; do
        await "$1 has its mount" on "$1" sh -c "cd /srv/shared/$1 && rm -f $service"
    done
    for service in "${@:2}"; do
        await "$service on $1 stores" on "$1" keelfs read "/$1/$service"
    done
}

network_of() {
    on "$1" readlink "/proc/$(on "$1" docker inspect --format '{{.State.Pid}}' "$2")/ns/net"
}

has_tunnel() {
    local network
    network=$(network_of "$1" vpn) || return
    [ "$(network_of "$1" tunneled)" = "$network" ]
}

# follow_status MACHINE CONTAINER…: runs the command that `status` gives for each.
follow_status() {
    local container line
    for container in "${@:2}"; do
        line="\($1, .* container $container .*; run"
        await "status names $container on $1" prints "$line" keel2 keelfs status
        grep -q '^needs attention' said || violation "status names $container, and needs no attention"
        on "$1" sh -c "$(grep -E "$line" said | cut -d '`' -f 2)" >>installation
    done
    stores "$@"
}

# The loss of queued changes has a warning of its own.
names_no_service() {
    on keel2 keelfs status &>said || return
    ! grep -F 'on a mount (' said
}

check_stacks() {
    local machine
    for machine in "${stack_hosts[@]}"; do
        stores "$machine" "${self_healing[@]}" exempt paused
        await "the user of the VPN on $machine has its network" has_tunnel "$machine"
        await "the sidecar on $machine runs" container_is "$machine" debugger running
        container_is "$machine" stopped exited || violation "a container that was stopped on $machine has started"
    done
    await "status names no service" names_no_service
}

kill_mounts_under_stacks() {
    local machine stops=()
    for machine in "${stack_hosts[@]}"; do
        on "$machine" docker kill --signal HUP reloaded >>installation
        on "$machine" docker pause paused >>installation
        on "$machine" docker stop stopping >>installation &
        stops+=($!)
        on "$machine" kill -KILL "$(mount_process "$machine")"
    done
    wait "${stops[@]}"
    for machine in "${stack_hosts[@]}"; do
        stores "$machine" "${self_healing[@]}"
        [ -e "$machine/saved" ] || violation "a database that has lost nothing on $machine could not save"
        container_is "$machine" paused paused || violation "the paused container on $machine was ended"
        container_is "$machine" stopping exited || violation "a container has started while its owner stopped it on $machine"
        prints 'mounts: on a mount' "$machine" keelfs doctor
        follow_status "$machine" exempt once paused
    done
    stores keel2 task
    check_stacks
}

remount_under_stacks() {
    local machine
    for machine in "${stack_hosts[@]}"; do
        prints 'container once .* no restart policy.* Nothing was changed' "$machine" sh -c 'keelfs remount; true'
        on "$machine" docker stop once >>installation
        on "$machine" keelfs remount &>>installation
        has_tunnel "$machine" || violation "a remount has left the user of the VPN on $machine without a network"
        on "$machine" docker start once >>installation
    done
    stores keel2 task
    check_stacks
}

fail_boot_under_stack() {
    on keel2 sed -i '1i mistake = true' /etc/keelfs/keelfs.toml
    on keel2 docker start stopped >>installation
    sleep 5
    on keel2 docker stop stopped >>installation
    power_off keel2
    power_on keel2
    await "Docker has started the backup without the mount" container_is keel2 backup running
    await "systemd has given up" on keel2 systemctl is-failed quadlet
    on keel2 sed -i 1d /etc/keelfs/keelfs.toml
    on keel2 systemctl restart keelfs
    follow_status keel2 exempt
    check_stacks
}

boot_without_majority() {
    power_off "${machines[@]}"
    power_on "${stack_hosts[@]}"
    await "the node has mounted" on keel2 findmnt /srv/shared
}

start_dns_without_majority() {
    local machine commands
    commands=$(manual_example known-problems Containers bash)
    boot_without_majority
    for machine in "${stack_hosts[@]}"; do
        rm "$machine/dns"
        on "$machine" bash -ec "$commands" >>installation
        await "the DNS server of $machine runs" test -e "$machine/dns"
    done
    power_on keel1
    follow_status web exempt
    check_stacks
}

# Docker starts after the first command of the procedure.
recover_under_stacks() {
    local commands
    boot_without_majority
    commands=$(manual_example recovery 'A majority is lost for good' bash)
    eval "${commands%%$'\n'*}"
    await "Docker runs" on keel2 systemctl is-active docker
    eval "${commands#*$'\n'}" >>installation
    follow_status keel2 exempt
    check_stacks
}

check_stacks_end() {
    local machine
    for machine in "${stack_hosts[@]}"; do
        [ -z "$(ls -A "/run/$machine/disk/srv/shared")" ] || violation "$machine has files under its mount point"
        await "the database of $machine runs" container_is "$machine" database running
    done
}
