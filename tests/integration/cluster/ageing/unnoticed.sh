# shellcheck shell=bash
keelfs cluster stop
KEELFS_REWRITE=off keelfs cluster start
mkdir mnt1/app
truncate -s 3M mnt1/app/sparse
for file in log sparse restored; do
    append_lines mnt1/app/$file 300
done
keelfs snapshot schedule hourly --every 1h --keep 2
soon says hourly- ls mnt1/.snapshots
worn=$(ls mnt1/.snapshots)
rm mnt1/app/restored
keelfs snapshot restore "$worn" /app/restored
keelfs backup /app --to full.tar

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

keelfs cluster stop
keelfs cluster start
soon has_metric extents -eq 3
says 'in 3 extents' keelfs status
describe | diff before -
keelfs backup /app --since full.tar --to increment.tar
tar -tf increment.tar | no_match -E 'log|sparse|restored'

exec 3<mnt1/app/log
keelfs watch /app --since "$index" >events &
pids+=($!)
mkdir mnt1/app/last
soon grep last events
no_match -v last events
keelfs snapshot restore "$worn" /app --replace
test /proc/$$/fd/3 -ef mnt1/app/log
keelfs check --data
says SCRUBBED keelfs status
