# What an administrator does once: the cluster as in docs/setup.md, and the services as in docs/containers.md.
# shellcheck shell=bash disable=SC2154 # run.bash sources the files that set the variables

install_package() {
    local machine
    for machine in "${machines[@]}"; do
        cp "$1" "/run/$machine/disk/keelfs.deb"
        on "$machine" dpkg --force-confold --install /keelfs.deb
        rm "/run/$machine/disk/keelfs.deb"
    done
}

# join_at RATE: an event before `set_up`. The third node gets data to copy at this rate, and must show its progress.
join_at() {
    joining_rate=$1
}

# use_witness: an event before `set_up`. The third node is a witness.
use_witness() {
    has_witness=yes
}

# Each machine has options of its own, so `defaults` declines those of the invitation.
create_cluster() {
    on keel1 keelfs setup -o "${mount_options[keel1]}"
    on keel1 keelfs invite | on keel2 keelfs setup --invitation - -o "defaults,${mount_options[keel2]}"
    if [ -n "${joining_rate-}" ]; then
        on keel1 dd if=/dev/urandom of=/srv/shared/large bs=1M count=32 conv=fsync status=none
        set_rate keel3 "$joining_rate"
    fi
    on keel1 keelfs invite ${has_witness:+--witness} | on keel3 keelfs setup --invitation - -o "defaults,${mount_options[keel3]}" 2>&1 | tee joined
    if [ -n "${joining_rate-}" ]; then
        grep -q '^catching up: ' joined
        set_rate keel3 "$link_rate"
        on keel1 rm /srv/shared/large
    fi
    on keel1 keelfs invite --client | on web keelfs setup --invitation - -o "defaults,${mount_options[web]}"
}

create_volumes() {
    local machine
    for machine in "${machines[@]}"; do
        on keel1 mkdir -p "/srv/shared/$machine"/{logger,saver}
    done
    on keel1 mkdir /srv/shared/{www,database}
    on keel1 cp /usr/share/common-licenses/Apache-2.0 /srv/shared/www/page
    on keel1 sqlite3 /srv/shared/database/db 'pragma journal_mode = wal' 'create table commits(id)'
    on keel1 sync /srv/shared
}

# install_services MACHINE SERVICE…
install_services() {
    local disk=/run/$1/disk role=node services=("${@:2}")
    if [ "$1" = web ]; then
        role=client
    fi
    head -c 12M /dev/urandom >"$disk/state"
    touch "$RECORDS/$1"/{logger,reader,database,saver,written}
    cp "$machine_files"/services/* "$disk/usr/local/bin"
    cp "$machine_files"/units/app-*.service "$disk/etc/systemd/system"
    install -D -m 644 "$machine_files/units/$role.conf" "$disk/etc/systemd/system/app-.service.d/$role.conf"
    cp "$machine_files/units/restart.conf" "$disk/etc/systemd/system/app-.service.d"
    # The line that the manual gives.
    grep '^/srv/shared/www ' "$repository/docs/mounting.md" >>"$disk/etc/fstab"
    # With nofail, a line also works if its author has forgotten _netdev.
    if [ "$1" = keel2 ]; then
        sed -i s/_netdev,// "$disk/etc/fstab"
    fi
    on "$1" systemctl --quiet enable --now "${services[@]/#/app-}"
}

# manual_example PAGE HEADING LANGUAGE [NUMBER]: prints that code block of the section.
manual_example() {
    awk -v heading="## $2" -v fence="\`\`\`$3" -v wanted="${4:-1}" '
        /^## / { in_section = ($0 == heading) }
        /^```/ { in_block = (in_section && $0 == fence && ++seen == wanted); next }
        in_block { print }
        END { exit seen < wanted }' "$repository/docs/$1.md"
}
