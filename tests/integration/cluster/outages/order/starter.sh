# shellcheck shell=bash
keelfs umount /srv/shared
# The directory stays locked, also after a second unmount.
keelfs umount /srv/shared
refused 'not permitted' mkdir /srv/shared/app
container failed /srv/shared/app unless-stopped 'no such file'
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

has_asked_docker() {
    [ "$(wc -l <"$MOCKS/questions")" -ge "$1" ]
}

systemctl restart keelfs
soon runs failed
soon says 'container broken (id-of-broken) has not come back; run' keelfs status
has_said 'service failed.service has not come back'
has_said 'needs attention'
soon has_asked_docker $(($(wc -l <"$MOCKS/questions") + 4))
is 'broken broken broken dependent.service failed failed.service' on_one_line sh -c "sed -n 's/^start //p' $MOCKS/orders | sort"

echo ngnix >>/etc/keelfs/containers
refused 'lists ngnix.service, which systemd cannot load' keelfs doctor
has_said 'that do not work: 3'

# The warnings end with their causes.
echo no >"$MOCKS/containers/broken/policy"
unit failed.service active
unit dependent.service active
soon says healthy keelfs status
docker stop failed
