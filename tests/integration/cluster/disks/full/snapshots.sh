# When the disks are full, writers fail, and all snapshots stay until the administrator deletes them. The status names those that keep the
# space, and no others.
# needs: root

# fill NAME SIZE
fill() {
    head -c "$2" /dev/zero >"mnt1/$1"
}

# newest_lacks NAME: the schedule `often` has a snapshot, and its newest one lacks the file.
newest_lacks() {
    local all=(mnt1/.snapshots/often-*)
    test -d "${all[-1]}" && test ! -e "${all[-1]}/$1"
}

# fill_and_show_status: uses up the space that has become free meanwhile.
fill_and_show_status() {
    fill "rest-$RANDOM" 1G || true
    keelfs status
}

keelfs snapshot create empty

# Each kind of snapshot keeps a removed file. The schedule has a later snapshot without its file.
fill manual 40M
keelfs snapshot create precious
rm mnt1/manual
fill photos 60M
keelfs snapshot schedule often --every 1h --keep 9
soon says often- keelfs snapshot list
older=$(basename mnt1/.snapshots/often-*)
rm mnt1/photos
# A new schedule runs at once.
keelfs snapshot schedule often --off
keelfs snapshot schedule often --every 1h --keep 9
soon newest_lacks photos

# The disk fills up, and stays full for longer than the nodes need to free space.
refused 'No space' fill first 1G
refused 'the disks are full' keelfs snapshot create more
for _ in {1..10}; do
    refused 'No space' fill "rest-$RANDOM" 1G
    sleep 5
done
cmp -n 60M "mnt1/.snapshots/$older/photos" /dev/zero
cmp -n 40M mnt1/.snapshots/precious/manual /dev/zero

soon says 'of deleted data' fill_and_show_status
grep -E "of deleted data, 60(\.[0-9])?M of it in $older, 40(\.[0-9])?M of it in precious;" said
says 'keelfs_tree_snapshot_schedule_failing{name="often"} 0' keelfs metrics
head -c 20M /dev/zero >large
soon refused 'of deleted data' keelfs write /large large
no_match empty said
keelfs snapshot list >said
grep -E '^empty +[^ ]+ +[0-9]+ +- +0B ' said
grep -E '^precious +[^ ]+ +[0-9]+ +- +40(\.[0-9])?M ' said

# A run that fails is reported.
keelfs snapshot schedule late --every 2s --keep 1
soon says 'schedule of snapshots fails: late' fill_and_show_status
says 'the disks were full' keelfs snapshot schedule
keelfs snapshot schedule late --off

keelfs snapshot delete precious
keelfs snapshot delete "$older"
soon fill second 20M
