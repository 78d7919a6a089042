# A full cluster records its nightly backups, so they continue their chain.
# needs: root

# night: a nightly backup, with settings and a last run of its own.
night() {
    unshare --mount sh -ec 'mount --bind etc /etc; mount --bind lib /var/lib; exec keelfs nightly run'
}

refuses_growth() {
    head -c 1G /dev/zero >"mnt1/rest-$RANDOM" || true
    head -c 1M /dev/zero >>mnt1/last || true
    refused 'No space' setfattr -n user.note -v text mnt1
}

mkdir -p etc/keelfs lib nas
touch nas/keelfs-backups mnt1/last
cat >etc/keelfs/nightly.toml <<END
directory = "$PWD/nas"
keep = 2
increments = 6
every_seconds = 86400
END
says full.tar.zst night

soon refuses_growth
for _ in 1 2; do
    says changes.tar.zst night
    no_match 'cannot record' said
done
