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

# A snapshot has it too.
keelfs snapshot create late
says 'expired since the snapshot: 1' keelfs snapshot restore late /copy --to /later
soon test ! -e mnt1/later/locked
keelfs snapshot restore late /copy/locked --to /later/single
test "$(keelfs ttl /later/single)" -gt 3600
keelfs snapshot restore late /copy --to /saved --no-expiry 2>said
no_match expired said
is none keelfs ttl --recursive /saved
test -e mnt1/saved/locked

# A rollback does not replace a file that was spared since by a copy that expires at once.
set_attribute ttl 0 mnt1/copy/locked
for path in /copy /copy/locked; do
    refused 'would delete /copy/locked' keelfs snapshot restore late $path --replace --force --dry-run
    refused 'would delete /copy/locked' keelfs snapshot restore late $path --replace --force
done

# refuses_to_lose PATH ARGUMENT…: the restore first makes a copy without expiry, as its advice says.
refuses_to_lose() {
    local replace=(keelfs "${@:2}" --replace --force)
    "${replace[@]}" --no-expiry
    refused "would delete $1," "${replace[@]}" --dry-run
    refused "would delete $1," "${replace[@]}"
    is '' find mnt1 -name '.keelfs-*'
    test -e "mnt1$1"
    "${replace[@]}" --delete-expiring
    soon test ! -e "mnt1$1"
    "${replace[@]}"
    soon test ! -e "mnt1$1"
}

# Nor does the restore of a backup, or one to another path.
for target in /copy /kept; do
    refuses_to_lose $target/locked restore late.tar $target
    refuses_to_lose $target/locked snapshot restore late /copy --to $target
done

# The same holds for a directory whose entries go too. Until the snapshot, an entry that snapshots omit keeps the directories, and a
# lock keeps the hard link.
mkdir -p mnt1/{jobs,idle/empty,outside}
set_attribute default-ttl '1s inside' mnt1/jobs
touch mnt1/{idle/empty/entry,outside/linked}
set_attribute ttl 1h mnt1/idle/empty/entry
set_attribute ephemeral session mnt1/idle/empty/entry
exec 8<mnt1/outside/linked
flock 8
mv mnt1/idle mnt1/jobs
ln mnt1/outside/linked mnt1/jobs
keelfs snapshot create idle
keelfs backup /jobs --snapshot idle --to jobs.tar
keelfs backup /jobs/idle --snapshot idle --to idle.tar
keelfs backup /outside --to outside.tar
keelfs backup --snapshot idle --to all.tar
exec 8<&-
soon test ! -e mnt1/jobs/linked
# The saved deadlines are rounded up to seconds.
sleep 1
rm mnt1/jobs/idle/empty/entry
refuses_to_lose /jobs/idle restore jobs.tar /jobs
refuses_to_lose /jobs/idle restore idle.tar /jobs/idle
refuses_to_lose /jobs/idle snapshot restore idle /jobs

# A folder's deadline spares a name outside, and a file that is restored to another path without its folder.
for restore in 'restore outside.tar /outside'{,' --dry-run'} 'snapshot restore idle /'{outside{,/linked},'jobs/linked --to /later/single'}; do
    echo changed >mnt1/outside/linked
    # shellcheck disable=SC2086 # several words
    keelfs $restore --replace --force 2>said
    no_match expired said
done
is none keelfs ttl --recursive /outside

# In another folder, that name gets the full time, although its file has a name in a saved folder too.
keelfs restore all.tar /later/all
test "$(keelfs ttl /later/all/outside/linked)" -gt 3600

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

# Nor does ownership, because it would delete what root stores there later.
chown 1000 mnt1/team
refused 'not permitted' as_user '1h unchanged'
refused 'not permitted' as_user '1h own'
refused 'not permitted' as_user 0
# Root in a container lacks CAP_SYS_ADMIN, but may remove every file.
as_root_without() { setpriv --bounding-set "$1" --inh-caps "$1" setfattr -n keelfs.default-ttl -v '1h unchanged' mnt1/team; }
refused '' as_root_without -fowner
as_root_without -sys_admin

echo secret >mnt1/secret
ln -s secret mnt1/link
keelfs snapshot create before
for ttl in '' 0 1h; do
    refused 'symbolic link' keelfs ttl /link $ttl
done
says 'snapshots keep' keelfs ttl /secret 1h
says 'snapshots keep' keelfs write /secret --ttl 1h </dev/null
mkdir mnt1/empty
says 'while it is empty' keelfs ttl /empty 1h
says '3600 unchanged' keelfs ttl /team
