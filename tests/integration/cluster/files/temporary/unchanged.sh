# Files are created with one hour. Then the folder gets nine, so that a renewal shows without any waiting.
# needs: root mounts
mounted behind "$NODE1" -o write-behind
renewed() { keelfs ttl --recursive "$1" | awk 'NR > 1 && $2 > 3601 { sub(".*/", ""); print }' | xargs; }

for mount in mnt1 behind; do
    mkdir "$mount/$mount"
    (
        cd "$mount/$mount" || exit
        set_attribute default-ttl '1h unchanged' .
        mkdir -p above/used listed
        touch dated locked moded moving own read replaced swapped touched written
        set_attribute ttl 1h own
        set_attribute default-ttl '9h unchanged' .
        # Enough changes for the mount with write-behind to queue the rest.
        touch above/used/{1..30}
        rm above/used/*
        echo x | tee -a written own
        touch touched
        touch -d 2001-01-01 dated
        chmod 600 moded
        mv moving moved
        keelfs update swapped --ignore-input -- echo x
        keelfs update replaced --rename --ignore-input -- echo x
        cat read
        ls listed
        flock locked true
    )
    is 'used dated moded moved replaced swapped touched written' renewed "/$mount"
done

# A restored folder goes on as before.
keelfs backup /mnt1 --to saved.tar
keelfs restore saved.tar /copy
is '32400 unchanged' attribute default-ttl mnt1/copy
touch mnt1/copy/read
is 'used dated moded moved read replaced swapped touched written' renewed /copy

# The lock keeps an expired file for the backup.
exec 8<mnt1/copy/locked
flock 8
set_attribute expires '1000000001 inside' mnt1/copy/locked
keelfs backup /copy --to late.tar
sleep 1
says 'expired since the backup: 1' keelfs restore late.tar /late --dry-run
says 'expired since the backup: 1' keelfs restore late.tar /late
keelfs restore late.tar /kept --no-expiry 2>said
no_match expired said
is none keelfs ttl --recursive /kept
test -e mnt1/kept/locked

# The permission to write does not suffice for a default.
chmod 755 .
mkdir -m 777 mnt1/team
as_user() { setpriv --reuid 1000 --regid 1000 --clear-groups setfattr -n user.keelfs.default-ttl -v "$1" mnt1/team; }
refused 'not permitted' as_user '1h inside'
refused 'not permitted' as_user '1h unchanged'
refused 'not permitted' as_user '1h own'
set_attribute default-ttl '9h unchanged' mnt1/team
refused 'not permitted' as_user 0
refused 'not permitted' setpriv --reuid 1000 --regid 1000 --clear-groups setfattr -x user.keelfs.default-ttl mnt1/team
chown 1000 mnt1/team
as_user '1h unchanged'

# The owner must also be able to remove files from each directory below.
mkdir -p mnt1/team/own/backups
chown 1000 mnt1/team/own
for mode in 755 1777; do
    chmod $mode mnt1/team/own/backups
    refused 'not permitted' as_user '1h unchanged'
    refused 'not permitted' as_user '1h inside'
done
chmod 0777 mnt1/team/own/backups
as_user '1h unchanged'

# The end of an inner folder would leave the same files to the outer one.
chmod 700 mnt1/team/own/backups
set_attribute default-ttl '30d unchanged' mnt1/team/own
for value in 0 '1d own'; do
    refused 'not permitted' setpriv --reuid 1000 --regid 1000 --clear-groups setfattr -n user.keelfs.default-ttl -v "$value" mnt1/team/own
done
rm -r mnt1/team/own

echo secret >mnt1/secret
ln -s secret mnt1/link
keelfs snapshot create before
for ttl in '' 0 1h; do
    refused 'symbolic link' keelfs ttl /link $ttl
done
says 'snapshots keep' keelfs ttl /secret 1h
says 'snapshots keep' keelfs write /secret --ttl 1h </dev/null
says 'once it is empty' keelfs ttl /kept 1h
says '3600 unchanged' keelfs ttl /team
