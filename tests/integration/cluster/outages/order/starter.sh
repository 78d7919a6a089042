# shellcheck shell=bash
set_up --containers
seen=(failed broken stopped once retired)
for name in "${seen[@]}"; do
    container "$name" /srv/shared/app always
    echo 0 >"$MOCKS/containers/$name/pid"
done
soon grep -r id-of-retired /var/lib/keelfs-containers

keelfs umount /srv/shared
# The directory stays locked, also after a second unmount.
keelfs umount /srv/shared
refused 'not permitted' mkdir /srv/shared/app
soon exits_with 1 mount_process
rm -r "$MOCKS"/containers/*
container failed /srv/shared/app unless-stopped '/srv/shared/app: no such file'
container broken /srv/shared/missing always '/srv/shared/missing: no such file'
container stopped /srv/shared/app always
container once /srv/shared/app no '/srv/shared/app: no such file'
container retired /srv/shared/app always 'the port is in use'
container unseen /srv/shared/app always '/srv/shared/app: no such file'
container local /srv/home always 'the port is in use'

# listed NAME STATE JOB RESULT [PROPERTY…]: with the last job that the journal has.
listed() {
    echo "$1" >>/etc/keelfs/containers
    unit "$1" "$2" "${@:5}"
    echo "{\"JOB_TYPE\": \"$3\", \"JOB_RESULT\": \"$4\"}" >"$MOCKS/jobs/$1"
}
listed failed.service failed start 'done'
listed job.service failed start failed Type=oneshot Restart=no
listed after-job.service inactive start dependency Requires=job.service Type=oneshot Restart=no
listed dependent.service inactive start dependency Requires=job.service
listed stopped.service failed stop 'done'
listed finished.service inactive start 'done'
# The journal has lost the orders for these two. Only the first one ran when the mount ended.
listed rotated.service failed start 'done'
listed forgotten.service failed stop 'done'
truncate --size 0 "$MOCKS"/jobs/{rotated,forgotten}.service
sed -i 's/\[\[/[[{"Unit":"rotated.service"},"Runs"],[/' "$(grep -rl id-of-retired /var/lib/keelfs-containers)"

has_asked_docker() {
    [ "$(wc -l <"$MOCKS/questions")" -ge "$1" ]
}

systemctl restart keelfs
soon runs failed
soon says 'container broken (id-of-broken) has not come back; run' keelfs status
has_said 'service failed.service has not come back'
has_said 'needs attention'
soon has_asked_docker $(($(wc -l <"$MOCKS/questions") + 4))
is 'broken broken broken dependent.service failed failed.service rotated.service' on_one_line sh -c "sed -n 's/^start //p' $MOCKS/orders | sort"

echo ngnix >>/etc/keelfs/containers
refused 'lists ngnix.service, which systemd cannot load' keelfs doctor
is 9 grep -c 'mounts: on a mount' said

# Giving up ends every warning: `docker rm`, `docker update --restart no`, and `systemctl reset-failed NAME`.
rm -r "$MOCKS/containers/once"
echo no | tee "$MOCKS"/containers/{broken,retired,unseen}/policy
sed -i s/State=failed/State=inactive/ "$MOCKS"/units/{failed,job,rotated}.service
soon says healthy keelfs status
docker stop failed
