# A rewritten file is still the file of the snapshot, although it has other extents.
# needs: root

keelfs cluster stop
KEELFS_REWRITE=off keelfs cluster start
mkdir mnt1/app
append_lines mnt1/app/log 300
echo old >mnt1/app/settings
keelfs snapshot schedule hourly --every 1h --keep 2
soon says hourly- ls mnt1/.snapshots
worn=$(ls mnt1/.snapshots)

# The first rollback makes a copy, which the cluster then rewrites.
echo more >>mnt1/app/log
keelfs snapshot restore "$worn" /app --replace
keelfs cluster stop
keelfs cluster start
soon has_metric rewritten_bytes_total -gt 0

inode=$(stat -c %i mnt1/app/log)
echo new >mnt1/app/settings
says '1 would change' keelfs snapshot restore "$worn" /app --replace --dry-run
for path in /app /app/log; do
    keelfs snapshot restore "$worn" $path --replace
    is "$inode" stat -c %i mnt1/app/log
done
is old cat mnt1/app/settings
keelfs check
