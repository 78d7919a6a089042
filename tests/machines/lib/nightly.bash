# docs/nightly.md with the real timer, whose nights are ten seconds apart. Afterwards, the machines leave the cluster.
# shellcheck shell=bash disable=SC2016,SC2034,SC2154 # run.bash sources the files that share the variables

cluster_nodes=(keel1 keel2 keel3)
archives=$RECORDS/nas/keelfs
night_seconds=10

set_up_nodes() {
    on keel1 keelfs setup >>installation
    follow_page setup Nodes sh
}

turn_on_nightly() {
    local machine
    last_checks=true
    mkdir -p "$archives"
    nspawn_flags+=(--bind "$RECORDS/nas:/mnt/nas")
    build_machines
    power_on "${cluster_nodes[@]}"
    ln -s "$PACKAGE" keelfs.deb
    for machine in "${cluster_nodes[@]}"; do
        scp keelfs.deb "$machine:"
        on "$machine" dpkg --install keelfs.deb >>installation
        prints '^disabled' "$machine" systemctl is-enabled keelfs-nightly.timer
    done
    set_up_nodes
    on keel1 keelfs snapshot schedule hourly --every 1h --keep 24 >>installation
    on keel1 cp /usr/bin/bash /srv/shared/precious

    follow_page nightly 'Turning it on' sh
    for machine in "${cluster_nodes[@]}"; do
        prints '^enabled' "$machine" systemctl is-enabled keelfs-nightly.timer
        shorten_nights "$machine"
    done
    first_night=$SECONDS
}

break_timer() {
    local order
    for order in stop disable 'mask --now' 'mask --now --runtime'; do
        # shellcheck disable=SC2086 # an order is words
        on keel2 systemctl --quiet $order keelfs-nightly.timer
        follow_doctor keel2 'backups will be missed'
        on keel2 systemctl --quiet is-active keelfs-nightly.timer
        prints '^enabled' keel2 systemctl is-enabled keelfs-nightly.timer
    done
}

shorten_nights() {
    printf '[Timer]\nOnCalendar=\nOnCalendar=*:*:0/%s\nAccuracySec=100ms\n' $night_seconds |
        install -D -m 644 /dev/stdin "/run/$1/disk/etc/systemd/system/keelfs-nightly.timer.d/override.conf"
    on "$1" keelfs nightly on /mnt/nas/keelfs --keep 2 --every ${night_seconds}s >>installation
    on "$1" systemctl daemon-reload
    on "$1" systemctl restart keelfs-nightly.timer
}

newest_archive() {
    find "$archives" -name '*.zst' -printf '%f\n' | awk -F - '$1 > newest { newest = $1 } END { print newest + 0 }'
}

has_archive_after() {
    [ "$(newest_archive)" -gt "$1" ]
}

# pass_nights COUNT: on each day, one file is created and one is deleted.
pass_nights() {
    for _ in $(seq "$1"); do
        day=$((${day-0} + 1))
        await "keel2 writes" ssh keel2 "echo $day >/srv/shared/day-$day && rm -f /srv/shared/day-$((day - 3))"
        await "the backup of day $day" has_archive_after "$(newest_archive)"
    done
}

check_archives() {
    local nights=$(((SECONDS - first_night) / night_seconds + 2))
    [ "$(newest_archive)" -le $nights ] || violation "$(newest_archive) backups in $nights nights"
    await "two chains are left" has_full_backups 2
    await "the archives are intact" on keel3 keelfs verify /mnt/nas/keelfs
    await "doctor sees the backup" prints '^backup +good +the newest' keel3 keelfs doctor
}

has_full_backups() {
    [ "$(find "$archives" -name '*-full.tar.zst' | wc -l)" = "$1" ]
}

# The other machine continues.
unmount_destination() {
    on keel3 umount --lazy /mnt/nas
    await "doctor sees the failure" prints 'nightly backup has failed.*not mounted' keel3 keelfs doctor
    pass_nights 1
    # The last backup may have begun before the last change.
    await "one more backup" has_archive_after "$(newest_archive)"
}

list_files() {
    ssh "$1" 'cd /srv/shared && sha256sum *'
}

restore_new_cluster() {
    local machine
    list_files keel2 >lost-files
    lose keel2
    lose keel3
    for machine in "${cluster_nodes[@]}"; do
        replace_disk "$machine"
        scp keelfs.deb "$machine:"
        on "$machine" dpkg --install keelfs.deb >>installation
    done
    set_up_nodes
    follow_page nightly 'A new cluster from the archives' sh 1
    follow_page nightly 'A new cluster from the archives' sh 2
    list_files keel3 | cmp - lost-files
    prints '^hourly +1h +24' keel2 keelfs snapshot schedule
    on keel2 systemctl start keelfs-nightly.service
}

make_client() {
    follow_page membership 'A node becomes a client' bash
    prints 'This machine is a client' keel3 keelfs setup
    check_clean_boot keel3
    list_files keel3 | cmp - lost-files
}

remove_keelfs() {
    local commands machine
    commands=$(manual_example machines 'Removing keelfs' bash)
    on keel2 keelfs setup --containers >>installation
    on keel2 keelfs leave >>installation
    for machine in keel3 keel2; do
        on "$machine" sh -ec "$commands" >>installation
        ssh "$machine" 'find /etc /var/lib /srv /usr /run/systemd -xdev -iname "*keelfs*" -o -name shared -path "/srv/*"' >left
        ssh "$machine" 'grep keelfs /etc/fstab /proc/mounts' >>left || true
        [ ! -s left ] || violation "$machine still has: $(<left)"
        power_off "$machine"
        power_on "$machine"
        prints '^running' "$machine" systemctl is-system-running --wait
    done
}
