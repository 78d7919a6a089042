# shellcheck shell=bash
# shellcheck disable=SC2029 # the commands for ssh are put together here
# docs/upgrades.md, "Going back". $LINE is the manual's command.

# A package that fails to unpack leaves the node alone.
former=$(cat keel1/lib/keelfs.pid)
head -c 2M keelfs.deb >cut.deb
refused 'Unpacking keelfs' ssh keel1 dpkg -i "$PWD/cut.deb"
is "$former" cat keel1/lib/keelfs.pid

# A release stops two of the three nodes. One owner has removed its package.
ssh keel3 dpkg --remove keelfs
for machine in keel2 keel3; do
    ssh $machine systemctl stop keelfs
done

# A package that cannot read the format is refused, also where the node is down.
dpkg-deb --raw-extract keelfs.deb older
grep -x "supported=$(ssh keel1 keelfs systemd format)" older/DEBIAN/preinst
sed -i 's/^supported=.*/supported=18/' older/DEBIAN/preinst
dpkg-deb -Znone --build older older.deb
for machine in keel1 keel2; do
    refused 'reads formats up to 18' ssh $machine dpkg -i "$PWD/older.deb"
    says 'install ok installed' ssh $machine dpkg --status keelfs
done
refused 'reads formats up to 18' ssh keel3 dpkg -i "$PWD/older.deb"
is "$former" cat keel1/lib/keelfs.pid

# No command waits for a later one.
for machine in keel2 keel3 keel1; do
    ln keelfs.deb $machine/srv/home/earlier.deb
    ssh $machine "$LINE"
done
[ "$(cat keel1/lib/keelfs.pid)" != "$former" ]
says healthy ssh keel1 keelfs status --wait 4m
