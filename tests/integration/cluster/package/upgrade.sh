# shellcheck shell=sh
# An upgrade restarts the node. The settings, the mount and its open files survive.
echo hello >/srv/shared/greeting
echo '# mine' >>/etc/keelfs/keelfs.toml
exec 9</srv/shared/greeting
old_pid=$(cat /var/lib/keelfs.pid)

dpkg -i keelfs.deb >&2 9<&-

new_pid=$(cat /var/lib/keelfs.pid)
[ "$new_pid" != "$old_pid" ]
grep -qx '# mine' /etc/keelfs/keelfs.toml
cat <&9
