# When the disks are full, the cluster deletes older scheduled snapshots, and says so. It keeps manual snapshots and the newest
# snapshot of each schedule, and names them.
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
has_said 'schedule of snapshots fails: often'
cmp -n 8M mnt1/.snapshots/daily-*/photos /dev/zero
is '' find mnt1/.snapshots -name scheduled
newest_lacks scheduled
soon fill second 20M

# The disk fills up again. The other snapshots stay until the administrator deletes them.
soon says 'never given up: precious, daily-' fill_and_show_status
grep -E 'daily-[0-9-]+ with 8(\.[0-9])?M;' said
soon refused 'frees that of precious' keelfs write /more mnt1/second
cmp -n 40M mnt1/.snapshots/precious/manual /dev/zero
keelfs snapshot delete precious
keelfs snapshot delete "$(basename mnt1/.snapshots/daily-*)"
soon fill third 20M
