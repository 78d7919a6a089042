# shellcheck shell=bash
set_up --containers
# A VPN stops after the unit that ends the mounts and the node. That order stays if the VPN is also a listed service.
echo tailscaled >>/etc/keelfs/containers
# A service with a condition or an environment file in the mount waits for the majority.
units=/etc/systemd/system
mkdir -p $units/amended.service.d /etc/containers/systemd
printf '[Unit]\r\n ConditionFileNotEmpty = |! /srv/shared/caf\xe9\r\n' >$units/amended.service.d/own.conf
printf '[Unit]\nConditionPathExists=!/srv/shared/%%i\n' >$units/first@.service
printf '[Unit]\nConditionPathExists=!/srv/shared2\n#ConditionPathExists=/srv/shared\n' >$units/other.service
printf '[Unit]\nAssertPathExists=/srv/shared\n' >/etc/containers/systemd/web.container
ln -s ../srv/shared/app /etc/app
ln -s loop /etc/loop
printf '[Unit]\nConditionPathExists=/etc/loop/x\nConditionPathExists=!%%E/app/config\n' >$units/linked.service
printf '[Service]\nEnvironmentFile=-/etc/app/settings\n' >$units/optional.service
printf '[Unit]\nConditionPathIsMountPoint=!/srv/shared\n' >$units/repair.service
keelfs systemd generate generated
is "$(echo generated/{amended,first@,linked,optional,web}.service.d)" on_one_line dirname generated/*/keelfs-conditions.conf
grep -x After=keelfs-await@srv-shared@%N.service generated/first@.service.d/keelfs-conditions.conf
for vpn in wg-quick@ tailscaled openvpn-client@ zerotier-one; do
    grep -x Before=keelfs-shutdown.service "generated/$vpn.service.d/keelfs.conf"
done
grep -x After=keelfs.service generated/tailscaled.service.d/keelfs.conf

# One container has outlived its engine, and another does not use the mount.
container survivor /srv/shared/app always
container innocent /srv/home always
docker start survivor
docker start innocent

# systemd says only at the second question that the machine shuts down, and answers no other question. The settings have a mistake.
sed -i '1i mistake = true' /etc/keelfs/keelfs.toml
keelfs systemd shutdown 2>warnings
no_match -e 'cannot announce' -e 'the node stops' warnings
sed -i 1d /etc/keelfs/keelfs.toml
exits_with 1 mount_process
exits_with 1 pgrep --full '^[^ ]*keelfs serve '
runs innocent
systemctl restart keelfs
is saved cat /srv/shared/app/survivor
docker stop innocent
