# The examples with Podman of docs/containers.md.
# shellcheck shell=bash
# shellcheck disable=SC2029 # the commands for ssh are put together here

# Fills the directory `image` with some programs of this machine, their libraries, and the libraries of keelfs.
create_image() {
    local programs libraries
    mapfile -t programs < <(type -P sh sqlite3 sleep cat inotifywait)
    ssh keel1 ldd "${programs[@]}" /usr/bin/keelfs >linked
    mapfile -t libraries < <(grep -oP '/\S+(?= \()' linked | sort -u)
    mkdir -p image/usr/bin
    cp -L --parents "${programs[@]}" "${libraries[@]}" image
    install guides/files/{server,reader} image/usr/bin
}

# configure_podman MACHINE: a simulated machine has neither cgroups nor a firewall of its own.
configure_podman() {
    local settings=$1/etc/containers
    ssh "$1" umount /sys/fs/cgroup/unified || true
    touch "$1/etc/resolv.conf"
    mkdir "$settings"
    echo '{"default": [{"type": "insecureAcceptAnything"}]}' >"$settings/policy.json"
    cat >"$settings/containers.conf" <<'END'
[containers]
cgroups = "disabled"
netns = "host"
default_ulimits = []
[engine]
cgroup_manager = "cgroupfs"
events_logger = "none"
lock_type = "file"
END
}

# in_container MACHINE COMMAND…: runs the command in a new container, which has the volume at /data.
in_container() {
    ssh "$1" podman run --rm --mount type=bind,src=/srv/shared/app,dst=/data app "${@:2}"
}

# query SQL
query() {
    ssh keel1 "sqlite3 -cmd '.timeout 60000' /srv/shared/app/db '$1'"
}

nodes 3 -o notify
create_image
for machine in keel1 keel2 keel3; do
    configure_podman "$machine"
    tar -c -C image . | ssh "$machine" podman import - app
done

# A container creates a database. On another machine, the file belongs to the same user.
run_example_on keel1 1
is 1000 ssh keel2 stat -c %u /srv/shared/app/db

# inotify in a container reports a change of another machine.
in_container keel2 inotifywait -m /data >events 2>&1 &
soon grep established events
ssh keel1 touch /srv/shared/app/new
soon grep 'CREATE new' events

# A restart of the node does not disturb a container.
in_container keel3 reader /data/new >seen 2>&1 &
ssh keel1 'echo before >>/srv/shared/app/new'
soon grep before seen
ssh keel3 systemctl restart keelfs
ssh keel3 'echo after >>/srv/shared/app/new'
soon grep after seen

# If the process of the mount is killed, the running container loses its volume. A new container gets the new mount.
mount_process=$(ssh keel3 keelfs sessions | grep -oP 'keel3, process \K\d+(?=, mount)')
kill -KILL "$mount_process"
soon grep -E 'not connected|connection abort' seen
soon says after in_container keel3 cat /data/new

# The server runs under `keelfs lock` on keel1. After its ninth commit, the two other machines begin to wait for the lock.
run_example_on keel1 2 >commits-1 &
first_server=$!
soon grep -- -9 commits-1
run_example_on keel2 2 >commits-2 &
run_example_on keel3 2 >commits-3 &

# keel1 is cut off until another server has made nine commits.
ip link set to1 down
soon grep -- -9 commits-{2,3}
ip link set to1 up

# The first server ends with the exit code for a lost lock, and exactly one other server has started.
exits_with 5 wait "$first_server"
grep -l . commits-{2,3} | is 1 wc -l

# The database is intact, and has every commit that a server has reported.
sort commits-? >acknowledged
soon is ok query 'pragma integrity_check'
query 'select * from jobs' | sort >stored
is '' comm -13 stored acknowledged
