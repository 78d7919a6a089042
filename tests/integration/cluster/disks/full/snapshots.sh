# When the disks are full, the cluster deletes older scheduled snapshots, and says so. It keeps manual snapshots and the newest
# snapshot of each schedule. No message names a snapshot that has none of the data.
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

# Each kind of snapshot keeps a removed file. The schedule `often` has a later snapshot without its file.
fill manual 40M
keelfs snapshot create precious
rm mnt1/manual
fill photos 8M
keelfs snapshot schedule daily --every 1d --keep 2
soon says daily- keelfs snapshot list
rm mnt1/photos
fill scheduled 60M
keelfs snapshot schedule often --every 1h --keep 9
soon says often- keelfs snapshot list
rm mnt1/scheduled
# A new schedule runs at once.
keelfs snapshot schedule often --off
keelfs snapshot schedule often --every 1h --keep 9
soon newest_lacks scheduled

# The disk fills up, and the space of the older scheduled snapshots becomes free.
refused 'No space' fill first 1G
refused 'the disks are full' keelfs snapshot create more
soon says 'deleted early, because the disks were full' keelfs status
# No run has failed, so no warning lasts until the next run.
no_match 'schedule of snapshots fails' said
says 'keelfs_tree_snapshot_schedule_failing{name="often"} 0' keelfs metrics
says 'the disks were full' keelfs snapshot schedule
cmp -n 8M mnt1/.snapshots/daily-*/photos /dev/zero
is '' find mnt1/.snapshots -name scheduled
newest_lacks scheduled
soon fill second 20M

# The disk fills up again. The other snapshots stay until the administrator deletes them.
soon says 'of deleted data' fill_and_show_status
no_match empty said
grep -E 'never gives up daily-[0-9-]+ with 8(\.[0-9])?M, or any manual snapshot;' said
soon refused 'of deleted data' keelfs write /more mnt1/second
no_match empty said
keelfs snapshot list >said
grep -E '^empty +[^ ]+ +[0-9]+ +- +0B ' said
grep -E '^precious +[^ ]+ +[0-9]+ +- +40(\.[0-9])?M ' said

# A run that fails is reported.
keelfs snapshot schedule late --every 2s --keep 1
soon says 'schedule of snapshots fails: late' fill_and_show_status
keelfs snapshot schedule late --off

cmp -n 40M mnt1/.snapshots/precious/manual /dev/zero
keelfs snapshot delete precious
keelfs snapshot delete "$(basename mnt1/.snapshots/daily-*)"
soon fill third 20M
