# A standby on another mount tries each kind of lock 100 times, and gets it at the first try after its release.
# needs: mounts python3

mounted standby "$NODE1"
python3 "$SOURCES/load/polled_lock.py"
unmounted standby

# For each kind: the holder's lock, the first ten refusals, and the standby's lock.
keelfs cluster stop
keelfs log cluster/node-1 >entries
is 36 grep -c 'Lock.*Exclusive' entries
