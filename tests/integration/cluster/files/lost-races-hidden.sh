# The mount `hidden` cannot see its callers.
# needs: root mounts python3
mkdir hidden
mounts+=("$PWD/hidden")
unshare --pid --fork --kill-child keelfs mount "$NODE1" hidden -o nosharecache &
pids+=($!)
soon mountpoint -q hidden

for scene in renames readers mappings; do
    python3 -B "$SOURCES/files/lost_races.py" "hidden_$scene" hidden
done
