# shellcheck shell=sh
# $PROGRAM is the static program. It has its notices beside it, and runs without any other file.
grep '^== musl' "$PROGRAM.notices.txt"
mkdir empty
cp "$PROGRAM" empty/keelfs
chroot empty /keelfs --version

# keel1 runs the program of the package, and keel2 the static program.
dpkg -i keelfs.deb
keelfs keys create authority
for machine in keel1 keel2; do
    scp keelfs.deb "root@$machine:"
    ssh "root@$machine" dpkg -i keelfs.deb
    keelfs keys node authority "keys-$machine"
    scp -rp "keys-$machine" "root@$machine:/etc/keelfs/keys"
done
scp "$PROGRAM" root@keel2:/usr/bin/keelfs
ssh root@keel1 keelfs init
ssh root@keel1 systemctl enable --now keelfs
ssh root@keel1 'echo hello >/srv/shared/greeting'
ssh root@keel2 keelfs join --node keel1 --tls /etc/keelfs/keys
ssh root@keel2 systemctl enable --now keelfs
ssh root@keel2 cat /srv/shared/greeting
ssh root@keel2 'echo goodbye >/srv/shared/greeting'
ssh root@keel1 cat /srv/shared/greeting
