# A machine with a node, two mounts, containers and services. Each workload is one process in a cgroup.
# shellcheck shell=bash

# The end of the namespaces cleans up.
trap - EXIT

# The mounts of other tests leave this namespace only.
findmnt --noheadings --list --output TARGET --types fuse.keelfs >others || true
xargs --delimiter '\n' umount --no-canonicalize --internal-only --lazy <others || true

ip link set lo up
mount -t tmpfs tmpfs /run
mount -t tmpfs tmpfs /var/lib
mkdir /run/{cgroup,upper,work,machine,units}
mount -t cgroup2 cgroup2 /run/cgroup
mount -t overlay overlay -o lowerdir=/etc,upperdir=/run/upper,workdir=/run/work /etc
mkdir -p /etc/keelfs /run/systemd/system
printf '%s\n' docker writer idle mapper@.service >/etc/keelfs/containers
: >/etc/fstab

# Each service runs, except the engines.
cat >bin/systemctl <<'END'
#!/bin/bash
case $* in
    *dockerd.service | *SystemState) ;;
    show*)
        for name in "${@:4}"; do
            printf '%s\n' "Id=$name" LoadState=loaded ActiveState=active
            cat "/run/units/$name" 2>/dev/null
            echo
        done
        ;;
    kill*) echo ActiveState=failed >>"/run/units/$4" ;;
    *) echo "$*" >>/run/machine/orders ;;
esac
END
chmod +x bin/systemctl
echo 'RequiredBy=finished needed import' >/run/units/writer.service
printf '%s\n' Type=oneshot Restart=no | tee /run/units/{finished,needed,import}
echo SubState=exited >>/run/units/finished
echo RequiredBy=daemon >>/run/units/needed

data=$PWD/data
mount -t tmpfs --make-shared tmpfs /run/machine
cd /run/machine || exit
mkdir mnt other volume bound
printf 'data = "%s"\nmount = "%s/mnt"\n' "$data" "$PWD" >keelfs.toml
keelfs init --config keelfs.toml --address "$NODE1"
served node --data "$data"
node=$!
soon keelfs status

# mount_at DIRECTORY OPTIONS: replaces a dead mount. Afterwards, $server is the process of the new mount.
mount_at() {
    keelfs mount "$NODE1" "$1" -o "$2" -o nosharecache,snapshots=root >>"$1.log" 2>&1 &
    server=$!
    soon is_served "$1"
}

# Sends no request, because the cluster may be paused.
is_served() {
    local device
    device=$(findmnt --noheadings --raw --output MAJ:MIN --nocanonicalize --mountpoint "$PWD/$1") || return
    grep -q "@keelfs/$device/" /proc/net/unix
}

kill_mount() {
    kill -KILL "$1"
    wait "$1" || true
}

declare -A process

# start NAME CGROUP COMMAND…: the command ends in `sleep`.
start() {
    mkdir -p "/run/cgroup/$2"
    (
        echo $BASHPID >"/run/cgroup/$2/cgroup.procs"
        exec "${@:3}"
    ) &
    process[$1]=$!
    soon grep -qx sleep "/proc/$!/comm"
}

id_of() {
    sha256sum <<<"$1" | cut -c "1-$2"
}

# container NAME DIRECTORY: it sees only this volume.
container() {
    start "$1" "system.slice/docker-$(id_of "$1" 64).scope" unshare --mount sh -ec \
        "mount --bind $2 volume; umount -cil mnt other bound || true; echo mnt other bound | xargs -n 1 mount -t tmpfs none; exec sleep 600"
}

has_ended() {
    [ ! -e "/proc/${process[$1]}/ns/mnt" ]
}

still_run() {
    local name
    for name in "$@"; do
        exits_with 1 has_ended "$name" || return
    done
}

# --- doctor misses the mount of the settings

refused "asks for $PWD/mnt, which is not mounted" keelfs doctor --config keelfs.toml

# --- workloads of every kind

start early "docker/$(id_of early 64)" unshare --mount sleep 600
mount_at other norestart
other_server=$server
mount_at mnt restart,norestart
mkdir mnt/www
echo hello >mnt/www/page

container web mnt/www
container foreign other/www
container plain volume
start viewer "docker/$(id_of viewer 64)" unshare --mount --propagation slave sleep 600
start writer system.slice/writer.service sh -c 'exec sleep 600 <mnt/www/page'
cp "$(command -v sleep)" mnt/sleep
start mapper system.slice/system-mapper.slice/mapper@1.service mnt/sleep 600
start idle system.slice/idle.service sleep 600
start engine system.slice/docker.service env -C mnt sleep 600
start unlisted system.slice/unlisted.service env -C mnt sleep 600
start login user.slice/session-1.scope env -C mnt sleep 600
innocent=(foreign plain viewer idle engine unlisted login)

# --- doctor names the users of deleted volumes, even if the paths exist again

mkdir mnt/{here,there}
container here mnt/here
container there mnt/there
mount --bind mnt/there bound
rmdir mnt/here other/there
mkdir other/there
refused 'deleted or replaced is still used by' keelfs doctor --config keelfs.toml
has_said "container $(id_of here 12) (sleep)"
has_said "container $(id_of there 12) (sleep)"
has_said "in place of the mount, by container $(id_of early 12)"
has_said "the source of the mount at $PWD/bound was deleted"
no_match -E "idle|$(id_of web 12)|$(id_of viewer 12)|$(id_of foreign 12)" said
umount -cil bound
kill "${process[here]}" "${process[there]}"

# --- without the option, only doctor tells

kill_mount "$server"
mount_at mnt norestart
refused "container $(id_of web 12) (sleep)" keelfs doctor --config keelfs.toml
has_said 'service writer.service'
has_said 'service mapper@1.service'
has_said "process ${process[login]} (sleep)"
no_match -E "^mounts +good|idle|$(id_of viewer 12)|$(id_of foreign 12)|$(id_of plain 12)" said
still_run web writer mapper

# --- a second kill: the next mount waits for the bind mounts, and for a majority

container second mnt/www
printf '%s\n' "$NODE1:/ $PWD/mnt fuse.keelfs noauto" "$PWD/mnt/www $PWD/bound none bind" >/etc/fstab
mount --bind mnt/www bound
kill_mount "$server"
kill_mount "$other_server"
mount_at mnt restart
sleep 2
still_run web second

kill -STOP "$node"
umount -cil bound
# A bind mount of the root needs no answer of the cluster.
mount --no-canonicalize --bind "$PWD/mnt" "$PWD/bound"
sleep 3
still_run web second
kill -CONT "$node"

for name in early web second writer mapper; do
    soon has_ended "$name"
done
soon grep -x 'restart --no-block -- writer.service finished needed daemon' orders
soon says 'service import has not come back' keelfs status --node "$NODE1"
echo ActiveState=inactive >>/run/units/import
soon is 5 grep -c 'killed .* for a restart' mnt.log
grep "killed container $(id_of web 12) (sleep)" mnt.log
still_run "${innocent[@]}"

# --- a mount that was unmounted lazily hits its users only when it ends

umount -cil bound
: >/etc/fstab
container lazy mnt/www
former=$server
umount -cil mnt
mount_at mnt restart
container fresh mnt/www
sleep 2
# It begins after the new mount, with a volume on the former mount. So every restart would meet the same.
start late "docker/$(id_of late 64)" nsenter --mount --target "${process[lazy]}" sleep 600
still_run lazy
refused 'has replaced is still used by' keelfs doctor --config keelfs.toml
has_said "container $(id_of lazy 12) (sleep)"
no_match "$(id_of fresh 12)" said
kill_mount "$former"
soon has_ended lazy
soon grep "container $(id_of late 12) (sleep) does not see the live mount; mount the source" mnt.log
soon says "container $(id_of late 12)" keelfs status --node "$NODE1"
has_said 'needs attention'
still_run fresh late "${innocent[@]}"

# --- status names the user of a deleted volume, which keeps running

mkdir mnt/photos
keelfs snapshot create old --node "$NODE1"
container past mnt/.snapshots/old/photos
container gallery mnt/photos
keelfs rm --recursive /photos --node "$NODE1"
mkdir mnt/photos
soon says "container $(id_of gallery 12) (sleep) has a volume that was deleted" keelfs status --node "$NODE1"
is 1 grep -c 'was deleted' said
still_run gallery

# --- without cgroups, the option warns

umount /run/cgroup
mount_at other restart
soon grep 'restart has no effect' other.log
