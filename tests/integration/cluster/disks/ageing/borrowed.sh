# The cluster rewrites a worn file while a mount with `write-behind` has borrowed it, and no write is lost.
# needs: mounts python3

mounted behind "$NODE1" -o write-behind
python3 "$SOURCES/disks/ageing/overwrite.py" &
writer=$!
pids+=("$writer")

# The file has 2 MiB, so it is rewritten several times.
soon has_metric rewritten_bytes_total -gt $((6 << 20))
soon says BORROWED keelfs sessions

# The file equals the local copy.
touch stop
wait "$writer"
cmp expected mnt1/database
