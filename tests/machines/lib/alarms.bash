# The recipes of docs/operating.md, run by real cron. Mail ends in MACHINE/mail. A web server on the switch records the pings in `ping`,
# and the push messages in `push`.
# shellcheck shell=bash disable=SC2016,SC2034,SC2154 # run.bash sources the files that share the variables

receiver=10.79.0.254
# After so long without a ping, a dead man's switch raises its alarm.
alarm_seconds=90

start_receiver() {
    ip address add $receiver/24 dev switch
    mkdir -p www/cgi-bin
    printf '#!/bin/sh\ndate +%%s >>"%s/ping"\necho\n' "$RECORDS" >www/cgi-bin/ping
    printf '#!/bin/sh\necho "$(cat)" >>"%s/push"\necho\n' "$RECORDS" >www/cgi-bin/push
    chmod +x www/cgi-bin/*
    touch ping push
    "$IMAGE/bin/busybox" httpd -p $receiver:80 -h www
}

# paste_recipes MACHINE…
paste_recipes() {
    local machine number
    for machine; do
        printf '#!/bin/sh\ncat >>/records/mail\n' | install /dev/stdin "/run/$machine/disk/usr/sbin/sendmail"
        touch "$machine/mail"
        for number in 1 2 3; do
            manual_example operating 'Being told' cron $number
        done | sed -E "s,^(PING|PUSH)=.*,\1=http://$receiver/cgi-bin/\L\1," >"/run/$machine/disk/etc/cron.d/keelfs"
    done
}

# --- faults

watch_new_cluster() {
    last_checks=true
    patience_seconds=300
    mkdir -p "$archives"
    nspawn_flags+=(--bind "$RECORDS/nas:/mnt/nas")
    build_machines
    mkdir /run/keel2/disk/var/lib/keelfs
    mount -t tmpfs -o size=3G,mode=700 tmpfs /run/keel2/disk/var/lib/keelfs
    power_on "${machines[@]}"
    install_package "$PACKAGE" >installation
    create_cluster >>installation
    ssh keel1 'yes precious | head -c 1M >/srv/shared/precious'
    follow_page nightly 'Turning it on' sh
    follow_page nightly Checking sh
    await "the backup is shown" prints '^healthy.*last backup 2' keel1 keelfs status --check
    start_receiver
    paste_recipes "${machines[@]}"
    await "a ping arrives" test -s ping
}

is_switch_silent() {
    [ $(($(date +%s) - $(tail -n 1 ping))) -ge $alarm_seconds ]
}

# has_told MACHINE PATTERN…: by mail and by a push message.
has_told() {
    local pattern
    for pattern in "${@:2}"; do
        grep -- "$pattern" "$1/mail" || return
        grep -- "$pattern" push || return
    done
}

has_alarmed() {
    has_told "$@" && is_switch_silent
}

has_cleared() {
    has_told "$1" '^healthy' && ! is_switch_silent
}

# expect_news CHECK MACHINE [PATTERN…]
expect_news() {
    local begun=$SECONDS
    truncate --size 0 push "$2/mail"
    await "$*" "$@"
    echo "$1 after $((SECONDS - begun)) s:"
    sed '1,/^$/d' "$2/mail"
}

lose_a_node() {
    lose keel1
    expect_news has_alarmed keel2 '^needs attention' 'node 1 (keel1): '
    power_on keel1
    expect_news has_cleared keel2
}

# fill_disk DIRECTORY PERCENT
fill_disk() {
    local size used
    read -r size used < <(df --block-size 1 --output=size,used "$1" | tail -n 1)
    fallocate --length $((size * $2 / 100 - used)) "$1/other-data"
}

damage_a_file() {
    local segment offset
    # Defragmentation may have replaced an earlier copy.
    IFS=: read -r segment offset _ < <(grep -Hbax precious /run/keel3/disk/var/lib/keelfs/log/*.seg | tail -n 1)
    echo X | dd of="$segment" bs=1 seek="$offset" conv=notrunc status=none
    # This stands for the daily scrub.
    prints precious keel3 keelfs check --data
}

shorten_certificate() {
    local settings=/run/keel1/disk/etc/keelfs
    cp $settings/keys/cert.pem long.pem
    openssl req -new -key $settings/keys/key.pem -subj '/CN=keelfs node' -addext 'subjectAltName = DNS:node.keelfs' -out request
    openssl x509 -req -in request -copy_extensions copy -CA $settings/authority/ca.pem -CAkey $settings/authority/ca-key.pem -days 30 \
        -out $settings/keys/cert.pem
    on keel1 systemctl reload keelfs
}

break_five_things() {
    fill_disk /run/keel2/disk/var/lib/keelfs 92
    mv "$archives" "$archives.away"
    on keel3 keelfs nightly run >>installation 2>&1 || true
    on keel2 keelfs umount /srv/shared >>installation
    damage_a_file
    shorten_certificate
    expect_news has_alarmed keel1 'keel2): its disk has only' 'on keel3, the last nightly backup has failed' \
        'keel2): its mount at /srv/shared is down' 'keel3): damaged records' 'keel1): its certificate expires'

    rm /run/keel2/disk/var/lib/keelfs/other-data
    mv "$archives.away" "$archives"
    cp long.pem /run/keel1/disk/etc/keelfs/keys/cert.pem
    {
        on keel3 keelfs nightly run
        on keel3 keelfs check --repair
        on keel3 keelfs check --data
        on keel2 systemctl restart keelfs
        on keel1 systemctl reload keelfs
    } >>installation
    expect_news has_cleared keel1
}

lose_all_nodes() {
    local machine
    for machine in "${cluster_nodes[@]}"; do
        lose "$machine"
    done
    expect_news has_alarmed web '^unavailable'
    power_on "${cluster_nodes[@]}"
    expect_news has_cleared web
}

# --- routine

# The client is upgraded first, so that it watches the upgrade of the nodes.
watch_old_cluster() {
    first_day
    last_checks=true
    ln -s "$PACKAGE" keelfs.deb
    scp keelfs.deb web:
    on web dpkg --force-confold --install keelfs.deb >>installation
    start_receiver
    paste_recipes web
    on keel1 keelfs snapshot schedule often --every 5m --keep 3 >>installation
    watched_since=$SECONDS
}

# A program uses the files until the next remount.
upgrade_watched() {
    follow_page upgrades Upgrading sh
    on web systemctl stop user-of-files 2>/dev/null || true
    follow_page upgrades 'Upgrading the mounts' sh
    paste_recipes "${cluster_nodes[@]}"
    on web systemd-run --quiet --unit user-of-files --working-directory /srv/shared sh -ec \
        'while sleep 5; do cp -r /etc/apt copy; rm -r copy; sqlite3 db "create table if not exists t(a); insert into t values(1)"; done'
}

# Stands for ssh in a loop of reboots. A container does not boot by itself, so that happens while the next command waits.
ssh_with_reboots() {
    local waiter
    if [ "${*:2}" = 'systemctl reboot' ]; then
        on "$1" systemd-run --quiet --property 'ExecStop=/bin/sleep 30' sleep infinity
        kill -s RTMIN+4 "$(init_of "$1")"
        rebooting=$1
        return
    fi
    ssh "$@" &
    waiter=$!
    if [ -n "${rebooting-}" ]; then
        prints "$rebooting.: its machine is shutting down" "$1" keelfs status || violation "the shutdown of $rebooting is not shown"
        await "$rebooting is off" test ! -e "/proc/${supervisors[$rebooting]}"
        sleep 60
        kill -0 $waiter || violation "the loop has not waited for $rebooting"
        power_on "$rebooting"
    fi
    wait $waiter || violation "the wait on $1 has failed"
}

# Without turns: `status --wait` before each node, as docs/machines.md advises for other maintenance.
reboot_all_nodes() {
    local host
    for host in "${cluster_nodes[@]}"; do
        ssh_with_reboots "$host" keelfs status --wait
        ssh_with_reboots "$host" systemctl reboot
        sleep 10
    done
    ssh_with_reboots keel1 keelfs status --wait
    on web systemctl is-active --quiet user-of-files || violation "the program on web has seen an error"
}

# expect_silence MINUTES: since the recipes were pasted.
expect_silence() {
    sleep $((watched_since + 60 * $1 - SECONDS))
    on web systemctl is-active --quiet user-of-files || violation "the program on web has seen an error"
    check_silence
}

check_silence() {
    if grep . push ./*/mail; then
        violation "the owner was disturbed"
    fi
    await "a ping arrives" test -s ping
    echo "$(wc -l <ping) pings"
    if is_switch_silent || awk -v limit=$alarm_seconds 'NR > 1 && $1 - last >= limit { print } { last = $1 }' ping | grep .; then
        violation "the dead man's switch has raised its alarm"
    fi
}
