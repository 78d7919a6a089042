# A standby on another mount tries each kind of lock 100 times, and gets it at the first try after its release.
# needs: mounts python3

mounted standby "$NODE1"
python3 "$SOURCES/load/polled_lock.py"
unmounted standby

# For each of the four files: the holder's lock, the first ten refusals, and the standby's lock. Then the holder's second lock on the
# last file, and all 100 refusals.
keelfs cluster stop
keelfs log cluster/node-1 >entries
is $((4 * 12 + 101)) grep -c 'Lock.*Exclusive' entries
