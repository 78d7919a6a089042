# A standby on another mount unlocks after each refused try, as Python's portalocker does. The holder unlocks twice.
# needs: mounts python3

mounted standby "$NODE1"
python3 "$SOURCES/load/needless_unlock.py"
unmounted standby

# Only the holder's first unlock of each of the two files.
keelfs cluster stop
keelfs log cluster/node-1 >entries
is 2 grep -c 'Lock.*Unlock' entries
