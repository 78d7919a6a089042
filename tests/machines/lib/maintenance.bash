# Upgrades, lost machines and lost keys, with the commands of the manual and those that keelfs itself recommends.
# shellcheck shell=bash disable=SC2016,SC2034,SC2154 # run.bash sources the files that share the variables

ssh() {
    on "$1" sh -c "${*:2}"
}

scp() {
    cp "$1" "/run/${2%:}/disk/"
}

# follow_page PAGE HEADING LANGUAGE [NUMBER]
follow_page() {
    local commands
    commands=$(manual_example "$@")
    eval "$commands" >>installation
}

# prints TEXT MACHINE COMMAND…: whatever its exit code.
prints() {
    on "${@:2}" >said 2>&1 || true
    grep --quiet --extended-regexp -- "$1" said || ! cat said
}

# follow_doctor MACHINE FINDING [COMMAND…]: runs what `doctor` recommends for the finding, and then the command. No finding may remain.
follow_doctor() {
    local command
    await "doctor finds on $1: $2" prints "$2" "$1" keelfs doctor
    command=$(grep -A 1 -m 1 "$2" said | sed -n '2s/[^`]*`\([^`]*\)`.*/\1/p')
    echo "$1: $command"
    on "$1" sh -c "$command" >>installation
    "${@:3}"
    await "doctor is content with $1" is_content "$1"
}

# The speed of disks and links depends on the load of the test.
is_content() {
    on "$1" keelfs doctor --json >findings || true
    jq '.[] | select(.change)' findings
    jq --exit-status 'map(select(.check | IN("service", "mounts", "nodes", "keys")) | .change) | unique == [null]' findings
}

# check_cluster MACHINE…: these are all that use the directory.
check_cluster() {
    local machine
    await "the cluster is healthy" prints '^healthy' keel2 keelfs status
    for machine; do
        await "$machine reads" on "$machine" cmp /usr/bin/bash /srv/shared/precious
        await "$machine writes" on "$machine" touch "/srv/shared/$machine"
    done
}

# A program on keel2, which ends at its first error.
start_writer() {
    on keel2 systemd-run --quiet --unit writer sh -ec 'while sleep 0.3; do date +%N >>/srv/shared/lines; done'
}

stop_writer() {
    on keel2 systemctl is-active --quiet writer || violation "the program on keel2 has seen an error"
    on keel2 systemctl stop writer
}

# lose MACHINE: without a shutdown.
lose() {
    kill -KILL "$(init_of "$1")"
    await "$1 is off" test ! -e "/proc/${supervisors[$1]}"
    ip -netns "$1" address flush dev eth0
}

reinstall() {
    lose "$1"
    replace_disk "$1"
}

# The machine is off, and then boots from the new disk.
replace_disk() {
    umount "/run/$1/disk"
    rm -r "/run/$1/work"
    # The mount point in it is immutable.
    mv "/run/$1/changes" "/run/$1/changes-$SECONDS"
    build_disk "$1"
    power_on "$1"
}

reinstall_with_package() {
    reinstall "$1"
    scp keelfs.deb "$1:"
    on "$1" dpkg --install keelfs.deb >>installation
}

first_day() {
    last_checks=check_replicas
    build_machines
    power_on "${machines[@]}"
    install_package "${EARLIER_PACKAGE:?these events need tests/run/machines --upgrade-from}" >installation
    on keel1 keelfs setup -o notify >>installation
    follow_page setup 'The CA' sh
    follow_page setup Nodes sh
    on keel1 keelfs invite web --client | on web keelfs setup --invitation - >>installation
    on keel1 cp /usr/bin/bash /srv/shared/precious
}

upgrade() {
    local machine
    ln -s "$PACKAGE" keelfs.deb
    start_writer
    follow_page upgrades Upgrading sh
    stop_writer
    upgrade_mount_under_a_container
    for machine in keel1 keel2 web; do
        follow_doctor "$machine" 'served by another release'
    done
    check_cluster "${machines[@]}"
    start_writer
}

# A container has its own copy of the mount, which survives the unmount.
upgrade_mount_under_a_container() {
    on keel3 systemd-run --quiet --unit container unshare --mount sh -c 'touch /run/unshared && exec sleep infinity'
    await "the container runs" on keel3 test -e /run/unshared
    on keel3 keelfs umount /srv/shared >>installation
    on keel3 systemctl restart keelfs
    await "doctor finds the former mount" prints 'still use a former mount' keel3 keelfs doctor
    on keel3 systemctl stop container
    await "doctor is content with keel3" is_content keel3
}

break_and_follow_doctor() {
    on keel3 systemctl --quiet disable keelfs
    follow_doctor keel3 'will not start at the next boot'
    on keel3 systemctl stop keelfs
    follow_doctor keel3 'the node does not run'
    on keel3 systemctl --quiet mask --runtime --now keelfs
    follow_doctor keel3 'the service is masked'
    on keel3 systemctl stop keelfs
    on keel3 systemd-run --quiet keelfs serve --config /etc/keelfs/keelfs.toml
    follow_doctor keel3 'outside its service'
    on keel3 umount /srv/shared
    follow_doctor keel3 'which is not mounted'
    ssh keel3 'echo scrub-rate = 1000000 >>/etc/keelfs/keelfs.toml'
    follow_doctor keel3 'has changed since'
    on keel1 sed -i s/notify/pages/ /etc/keelfs/keelfs.toml
    follow_doctor keel1 'has the options'
    on web umount /srv/shared
    follow_doctor web 'which is not mounted'
    on web sed -i s/nofail/nofail,write-behind/ /etc/fstab
    follow_doctor web 'has the options'
    on keel3 mount --internal-only -o remount,ro /srv/shared
    follow_doctor keel3 'is read-only'
    on web sed -i.right 's|:/ |:/other |' /etc/fstab
    prints 'asks for /other' web keelfs doctor
    on web sed -i 's|tls=|tls=/missing|' /etc/fstab
    prints 'will fail' web keelfs doctor
    on web mv /etc/fstab.right /etc/fstab
}

reinstall_node() {
    reinstall keel3
    follow_page membership 'Replacing a node' bash
    check_cluster "${machines[@]}"
    prints '^key-3 .* revoked .* by keel3' keel3 keelfs invite --list
}

revoke_client() {
    cp -a /run/web/disk/etc/keelfs/keys /run/web/disk/stolen
    follow_page keys 'Revoking a machine' bash
    check_revoked
    prints 'run `keelfs setup --invitation - --new-keys`' web keelfs doctor
    follow_page keys 'Renewing a certificate' bash
    check_cluster web
}

check_revoked() {
    local node
    for node in keel1 keel2 keel3; do
        prints "caller's key was revoked" web keelfs ls / --node $node --tls /stolen
    done
}

lose_first_machine() {
    reinstall keel1
    follow_page membership 'The first machine is lost' bash
    check_cluster "${machines[@]}"
    check_revoked
}

leave_and_reboot() {
    follow_page membership 'Removing a node' bash
    check_clean_boot keel3
    follow_doctor web 'but the members are'
    prints '^keel2:7700,keel1:7700:/ ' web cat /etc/fstab
    check_cluster keel1 keel2 web
    on keel3 keelfs setup --rejoin >>installation
    prints 'runs, and stays' keel3 keelfs setup --rejoin
    check_cluster keel3
    on keel2 keelfs member remove keel3 >>installation
    await "the service of keel3 is disabled" prints disabled keel3 systemctl is-enabled keelfs
    check_clean_boot keel3
    stop_writer
}

check_clean_boot() {
    power_off "$1"
    power_on "$1"
    prints '^running' "$1" systemctl is-system-running --wait
    await "doctor is content with $1" is_content "$1"
}

# The new disk has a mount point of its own. The invitation is pasted into a terminal, whose input stays open.
lose_disk() {
    on keel3 systemctl stop keelfs
    on keel3 rm -r /var/lib/keelfs
    prints 'contains no node' keel3 keelfs doctor
    on keel3 mkdir -p '/new disk/lost+found'
    on keel1 keelfs invite >invitation
    on keel3 script --quiet --return --command "keelfs setup --rejoin --invitation - --data '/new disk'" /dev/null \
        >>installation < <(exec tail --follow invitation)
    prints '/new disk' keel3 systemctl show --property RequiresMountsFor keelfs
    check_cluster keel3
}

damage_node() {
    on keel3 systemctl stop keelfs
    on keel3 rm -r '/new disk/log'
    prints failed keel3 systemctl start keelfs
    await "the journal has the remedy" prints 'run `keelfs setup --rejoin`' keel3 journalctl --unit keelfs
    follow_page membership 'A damaged node' bash
    check_cluster keel3
}

lose_authority() {
    local step
    cp -a /run/keel1/disk/etc/keelfs/keys /run/web/disk/stolen
    reinstall_with_package keel1
    for step in 1 2 3; do
        follow_page keys 'The CA is lost' bash $step
    done
    check_cluster "${machines[@]}"
    cp ca.pem /run/web/disk/
    ssh web 'cat /ca.pem >>/stolen/ca.pem'
    prints 'does not trust' web keelfs ls / --node keel2 --tls /stolen
    stop_writer
}

# lose_majority [COMMAND…]: the command runs when keel3 has joined the new cluster.
lose_majority() {
    lose keel1
    lose keel3
    follow_page recovery 'A majority is lost for good' bash
    power_on keel3
    await "keel3 learns of the new cluster" on keel3 systemctl is-failed keelfs
    if prints 'start the node there' keel3 keelfs doctor >/dev/null; then
        violation "doctor advises to start the nodes of the old cluster"
    fi
    follow_doctor keel3 'the node does not run' "$@"
    check_cluster keel2 keel3 web
}

check_replicas() {
    await "the replicas agree" on keel2 keelfs check
}
