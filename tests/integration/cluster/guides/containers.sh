nodes 3 -o notify
programs=$(type -P sh sqlite3 sleep cat inotifywait)
mkdir -p image/usr/bin; cp -L --parents $programs $(ssh keel1 ldd $(echo $programs) /usr/bin/keelfs | grep -oP '/\S+(?= \()' | sort -u) image
cat >image/usr/bin/server <<'END'
#!/usr/bin/sh
while i=$((i + 1)); do
    sqlite3 /data/db "insert into jobs values('$KEELFS_LOCK_TOKEN-$i')" && echo $KEELFS_LOCK_TOKEN-$i
    sleep 0.1
done
END
chmod +x image/usr/bin/server
for n in 1 2 3; do
    # A simulated machine has neither cgroups nor a firewall of its own.
    ssh keel$n umount /sys/fs/cgroup/unified || true
    settings=keel$n/etc/containers; mkdir $settings; touch keel$n/etc/resolv.conf
    echo '{"default": [{"type": "insecureAcceptAnything"}]}' >$settings/policy.json
    printf '%s\n' '[containers]' 'cgroups = "disabled"' 'netns = "host"' 'default_ulimits = []' \
        '[engine]' 'cgroup_manager = "cgroupfs"' 'events_logger = "none"' 'lock_type = "file"' >$settings/containers.conf
    tar -c -C image . | ssh keel$n podman import - app
done
ssh keel1 "set -e; $(example 1)"; is 1000 ssh keel2 stat -c %u /srv/shared/app/db

inside='podman run --rm --mount type=bind,src=/srv/shared/app,dst=/data app'
ssh keel2 $inside inotifywait -m /data >events 2>&1 &
soon grep established events; ssh keel1 touch /srv/shared/app/new; soon grep 'CREATE new' events

ssh keel3 "$inside sh -c 'while cat /data/new; do sleep 0.2; done'" >seen 2>&1 &
ssh keel1 'echo before >>/srv/shared/app/new'; soon grep before seen
ssh keel3 'systemctl restart keelfs; echo after >>/srv/shared/app/new'; soon grep after seen
kill -9 $(ssh keel3 keelfs sessions | grep -oP 'keel3, process \K\d+(?=, mount)'); soon grep -E 'not connected|connection abort' seen
soon says after ssh keel3 $inside cat /data/new

ssh keel1 "$(example 2)" >commits-1 & first=$!
soon grep -- -9 commits-1
for n in 2 3; do ssh keel$n "$(example 2)" >commits-$n & done
ip link set to1 down; soon grep -- -9 commits-{2,3}; ip link set to1 up
code=0; wait $first || code=$?; [ $code = 5 ]; is 1 wc -l < <(grep -l . commits-{2,3})
sort commits-? >acknowledged; query() { ssh keel1 "sqlite3 -cmd '.timeout 60000' /srv/shared/app/db '$1'"; }
soon is ok query 'pragma integrity_check'; query 'select * from jobs' | sort | is '' comm -13 - acknowledged
