# shellcheck shell=bash
set_up --containers
mkdir /srv/www /srv/by-hand
echo '/srv/shared/app /srv/www none bind,_netdev,nofail 0 0' >>/etc/fstab
mount /srv/www
mount --bind -o ro /srv/shared/app /srv/by-hand
container user /srv/shared/app always
container innocent /srv/home always
docker start user
docker start innocent
unit keelfs.service active 'Before=app.service idle.service job.service docker.service'
unit app.service active RequiredBy=proxy.service
unit proxy.service active Type=oneshot Restart=no SubState=exited
unit idle.service inactive
: >"$MOCKS/orders"
old=$(mount_process)

# A failed check changes nothing.
refused 'only root' setpriv --reuid 1 keelfs remount
cp /etc/keelfs/keelfs.toml settings
sed -i 's/^options = \[/&"notfy", /' /etc/keelfs/keelfs.toml
refused notfy keelfs remount
sed 's/^options = \[/&"notify", /' settings >/etc/keelfs/keelfs.toml
exec {file}>/srv/www/open
refused "bash (process $$)" keelfs remount
exec {file}>&-
mkdir /srv/shared/other
mount -t tmpfs tmpfs /srv/shared/other
refused 'mounted at /srv/shared/other' keelfs remount
umount /srv/shared/other
echo no >"$MOCKS/containers/user/policy"
refused 'docker update --restart unless-stopped user' keelfs remount
echo always >"$MOCKS/containers/user/policy"
unit job.service activating Type=oneshot Restart=no
refused 'systemctl stop job.service' keelfs remount
unit job.service active Type=oneshot Restart=no SubState=exited
systemctl stop keelfs
exits_with 5 keelfs remount
systemctl restart keelfs
is '' cat "$MOCKS/orders"

# check_restarted SAVES
check_restarted() {
    is 'stop app.service proxy.service stop user start user start app.service proxy.service' on_one_line cat "$MOCKS/orders"
    : >"$MOCKS/orders"
    runs user
    is "$1" grep -c saved /srv/www/user
    is "$1" grep -c saved /srv/by-hand/user
    refused Read-only touch /srv/by-hand/new
}

# The mock sends a signal while it stops the container.
refused interrupted env INTERRUPT=INT keelfs remount
check_restarted 1
is "$old" mount_process

# Only the unmount finds this user.
python3 order/hide.py /srv/shared/app/user &
soon test -e hidden
refused 'cannot unmount /srv/shared' keelfs remount
check_restarted 2
kill $!
wait $! || true

says 'remounted /srv/shared, /srv/www' keelfs remount
check_restarted 3
grep notify "/proc/$(mount_process)/cmdline"

# The helper process of `notify` is no obstacle.
keelfs remount
check_restarted 4
docker stop user
docker stop innocent

# A node without its mount is not healthy.
umount /srv/www /srv/by-hand
keelfs umount /srv/shared
soon says 'its mount at /srv/shared is down: it was unmounted; to mount again' keelfs status
has_said 'needs attention'

# The only node needs no turn, but it must not stop while it has the only copy of a deleted file.
rm /var/lib/keelfs/log/*.seg
soon refused 'may not start again' keelfs status --check
refused 'may not start again. Do not stop the node' keelfs remount --timeout 0
