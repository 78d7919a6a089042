# The cluster rewrites files that were worn before it started. Programs, backups, watchers and snapshots see no change.
# needs: root

# Without rewriting, three files get 300 extents each.
keelfs cluster stop
KEELFS_REWRITE=off keelfs cluster start
mkdir mnt1/app
truncate -s 3M mnt1/app/sparse
for file in log sparse restored; do
    append_lines "mnt1/app/$file" 300
done

# A snapshot and a backup have the worn files, and one file comes back from the snapshot.
keelfs snapshot schedule hourly --every 1h --keep 2
soon says hourly- ls mnt1/.snapshots
worn=$(ls mnt1/.snapshots)
rm mnt1/app/restored
keelfs snapshot restore "$worn" /app/restored
keelfs backup /app --to full.tar

# describe: prints what a rewrite must not change.
describe() {
    stat -c '%n %i %s %b %x %y %z' mnt1/app/*
    md5sum mnt1/app/*
    getfattr -n user.keelfs.version mnt1/app/*
    keelfs history /app/log
    keelfs snapshot diff "$worn"
}

describe >before

# The removed file counts until its mount has released it.
soon has_metric extents -eq 900
index=$(keelfs write /marker /dev/null)
keelfs rm /marker

# With rewriting, each file becomes one extent.
keelfs cluster stop
keelfs cluster start
soon has_metric extents -eq 3
says 'in 3 extents' keelfs status
describe | diff before -
keelfs backup /app --since full.tar --to increment.tar
tar -tf increment.tar | no_match -E 'log|sparse|restored'

# A watcher gets no event for the rewrites.
exec 3<mnt1/app/log
keelfs watch /app --since "$index" >events &
pids+=($!)
mkdir mnt1/app/last
soon grep last events
no_match -v last events

# A restore takes the rewritten file for unchanged, and keeps its inode.
keelfs snapshot restore "$worn" /app --replace --force
test /proc/$$/fd/3 -ef mnt1/app/log
keelfs check --data
says SCRUBBED keelfs status
