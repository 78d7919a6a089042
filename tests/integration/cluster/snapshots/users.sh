# A restore names the mounts whose programs still use deleted or replaced files below its target, and no other mount.
# needs: root mounts pgrep

mounted user "$NODE1"
mounted behind "$NODE1" -o write-behind
mkdir -p mnt1/{app/html,other}
echo old | tee mnt1/app/{db,html/page} mnt1/other/file
keelfs snapshot create s
keelfs backup /app --to full.tar

# names_only MOUNT COMMAND…
names_only() {
    says "mount $PWD/$1) still use deleted or replaced files" "${@:2}"
    has_said Restart
    is 1 grep -c 'still use' said
}

# A deleted file outside the target does not count.
exec 3<mnt1/other/file
rm mnt1/other/file

# A program keeps writing to its deleted database.
for mount in user behind; do
    exec 4>>"$mount/app/db"
    rm -r mnt1/app
    echo lost >&4
    names_only "$mount" keelfs snapshot restore s /app --missing
    exec 4>&-
done

# A server has a deleted directory open.
exec 4<user/app/html
rm -r mnt1/app/html
names_only user keelfs snapshot restore s /app --missing
exec 4<&-

# The restore itself replaces the file, but only if it is forced.
for restore in 'snapshot restore s /app/db' 'snapshot restore s /app' 'restore full.tar /app'; do
    exec 4>>user/app/db
    echo new >&4
    # shellcheck disable=SC2086 # several words
    refused "mount $PWD/user) have files open" keelfs $restore --replace </dev/null
    grep new mnt1/app/db
    # shellcheck disable=SC2086 # several words
    names_only user keelfs $restore --replace --force
    no_match -E 'beside it|hold locks' said
    exec 4>&-
done

says '"still_used_by": []' keelfs restore full.tar /app --replace --json

# A deleted directory beside the target looks like a former target.
rm -r mnt1/{app,other}
names_only mnt1 keelfs snapshot restore s /app
has_said 'or of a directory beside it'
exec 3<&-

# A database that the restore ends is no user afterwards, but its lock shows it before.
for restore in 'snapshot restore s' 'restore full.tar'; do
    keelfs lock /app/lock -- sleep 600 &
    pids+=($!)
    soon says /app/lock keelfs locks
    # shellcheck disable=SC2086 # several words
    says 'programs hold locks in the target' keelfs $restore /app --replace --force
    has_said 'restore it again'
    wait $! || true
done

# The cluster does not know what a silent mount uses, so the restore does not claim to know it.
pkill -KILL -f -- "mount .*$PWD/user"
soon says 'do not respond' keelfs restore full.tar /app --replace --force
has_said "mount $PWD/user)"
no_match 'still use' said
