# A later write has a later modification time, even if different mounts have queued the writes.
# needs: mounts python3

mounted first "$NODE2" -o write-behind
mounted second "$NODE3" -o write-behind
mkdir mnt1/{first,second,mnt1}
python3 "$SOURCES/outages/mounts/times.py"
