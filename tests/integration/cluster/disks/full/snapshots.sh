# When the disks are full, the cluster deletes scheduled snapshots. It keeps manual snapshots, and names them.
# needs: root

# fill NAME SIZE
fill() {
    head -c "$2" /dev/zero >"mnt1/$1"
}

# fill_and_show_status: uses up the space that has become free meanwhile.
fill_and_show_status() {
    fill "rest-$RANDOM" 1G || true
    keelfs status
}

# A manual and a scheduled snapshot each keep a removed file.
fill manual 60M
keelfs snapshot create precious
rm mnt1/manual
fill scheduled 60M
keelfs snapshot schedule daily --every 1d --keep 1
soon says daily- keelfs snapshot list
rm mnt1/scheduled

# The disk fills up, and the space of the scheduled snapshot becomes free.
refused 'No space' fill first 1G
refused 'the disks are full' keelfs snapshot create more
soon says 'schedule of snapshots fails: daily' keelfs status
is precious ls mnt1/.snapshots
soon fill second 20M

# The disk fills up again. The manual snapshot stays until the administrator deletes it.
soon says 'never given up: precious' fill_and_show_status
soon refused 'frees that of precious' keelfs write /more mnt1/second
cmp -n 60M mnt1/.snapshots/precious/manual /dev/zero
keelfs snapshot delete precious
soon fill third 20M
