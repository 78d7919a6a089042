# shellcheck shell=bash
keelfs umount /srv/shared
# This private namespace has copies of the mounts of other tests. The end of one would count as a change, and repeat the starts.
umount --all --lazy --no-canonicalize --internal-only --types fuse.keelfs || true
ln -s shared/app /srv/link
container failed /srv/shared/app unless-stopped 'no such file'
container linked /srv/link always 'no such file'
container broken /srv/shared/missing always 'no such file'
container stopped /srv/shared/app always
container once /srv/shared/app no 'no such file'
container local /srv/home always 'the port is in use'

# listed NAME STATE JOB RESULT: with the last job that the journal has.
listed() {
    echo "$1" >>/etc/keelfs/containers
    unit "$1" "$2"
    echo "{\"JOB_TYPE\": \"$3\", \"JOB_RESULT\": \"$4\"}" >"$MOCKS/jobs/$1"
}
listed failed.service failed start 'done'
listed dependent.service inactive start dependency
listed stopped.service failed stop 'done'
listed finished.service inactive start 'done'

# Each look ends with a question to Docker.
has_looked() {
    [ "$(grep -c inspect "$MOCKS/questions")" -ge "$1" ]
}

keelfs systemd remount &
pids+=($!)
soon has_looked 1
is '' cat "$MOCKS/orders"

# The mount comes in the middle of a look.
touch "$MOCKS/hold"
soon test -e "$MOCKS/held"
systemctl restart keelfs
soon test -d /srv/shared/app
rm "$MOCKS/hold"
soon runs linked
soon is 3 grep -c broken "$MOCKS/orders"
soon has_looked $(($(grep -c inspect "$MOCKS/questions") + 2))
is 'broken broken broken dependent.service failed failed.service linked' on_one_line sh -c "sed -n 's/^start //p' $MOCKS/orders | sort"
docker stop failed
docker stop linked
