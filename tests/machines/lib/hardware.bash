# The machines and their links. Each machine is a container with an overlay of the image as its disk.
# shellcheck shell=bash

machines=(keel1 keel2 keel3 web)
declare -A addresses=([keel1]=10.79.0.1 [keel2]=10.79.0.2 [keel3]=10.79.0.3 [web]=10.79.0.4)
# The systemd-nspawn of each machine.
declare -A supervisors=()
link_rate=100mbit
nspawn_flags=()

build_machines() {
    local machine
    # Write-behind needs 1 GiB of free space.
    mount -t tmpfs -o size=16G tmpfs /run
    mount -t tmpfs tmpfs /sys/fs/cgroup
    mount -t cgroup2 cgroup2 /sys/fs/cgroup
    ip link add name switch up type bridge
    for machine in "${machines[@]}"; do
        build_link "$machine"
        build_disk "$machine"
    done
}

build_link() {
    ip netns add "$1"
    ip link add name "$1" type veth peer name eth0 netns "$1"
    ip link set dev "$1" master switch up
    set_rate "$1" $link_rate
}

# set_rate MACHINE RATE: in both directions.
set_rate() {
    tc qdisc replace dev "$1" root tbf rate "$2" burst 64k latency 100ms
    tc -netns "$1" qdisc replace dev eth0 root tbf rate "$2" burst 64k latency 100ms
}

# disconnect MACHINE…: packets vanish, and the machines still see their links.
disconnect() {
    local machine
    for machine; do
        ip link set dev "$machine" nomaster
    done
}

reconnect() {
    local machine
    for machine; do
        ip link set dev "$machine" master switch
    done
}

build_disk() {
    local disk=/run/$1/disk other
    mkdir -p "/run/$1"/{disk,changes,work} "$RECORDS/$1/journal"
    mount -t overlay -o "lowerdir=${DATABASES:+$DATABASES:}$IMAGE,upperdir=/run/$1/changes,workdir=/run/$1/work" overlay "$disk"
    echo "$1" >"$disk/etc/hostname"
    systemd-id128 new >"$disk/etc/machine-id"
    for other in "${machines[@]}"; do
        echo "${addresses[$other]} $other" >>"$disk/etc/hosts"
    done
    # So the machine takes its own link down at shutdown.
    printf 'auto eth0\niface eth0 inet static\n    address %s/24\n' "${addresses[$1]}" >"$disk/etc/network/interfaces"
    : >"$disk/etc/resolv.conf"
    systemctl --quiet --root "$disk" mask timers.target console-getty.service systemd-logind.service
}

power_on() {
    local machine
    for machine; do
        supervise "$machine" >>"$RECORDS/$machine/console" 2>&1 &
        supervisors[$machine]=$!
        expect boots "$machine"
    done
    for machine; do
        await "$machine has booted" on "$machine" systemctl is-active network.target
    done
}

supervise() {
    local group=/sys/fs/cgroup/$1/boot-$BASHPID
    mkdir -p "$group"
    echo $BASHPID >"$group/cgroup.procs"
    exec systemd-nspawn --boot --machine "$1" --directory "/run/$1/disk" --register=no --keep-unit --console=read-only \
        --link-journal=no --resolv-conf=off --network-namespace-path "/run/netns/$1" --capability CAP_NET_ADMIN \
        --bind /dev/fuse --bind "$RECORDS/$1:/records" --bind "$RECORDS/$1/journal:/var/log/journal" "${nspawn_flags[@]}"
}

power_off() {
    local machine
    for machine; do
        # systemd starts poweroff.target on this signal. The command `poweroff` could be killed before it returns.
        kill -s RTMIN+4 "$(init_of "$machine")"
    done
    for machine; do
        await "$machine is off" test ! -e "/proc/${supervisors[$machine]}"
    done
}

init_of() {
    pgrep --parent "${supervisors[$1]}" --exact systemd
}

# on MACHINE COMMAND…: as in a new login of root.
on() {
    local init
    init=$(init_of "$1") || return
    nsenter --target "$init" --all env -i PATH=/usr/sbin:/usr/bin setsid --wait timeout --kill-after 5 120 "${@:2}"
}
