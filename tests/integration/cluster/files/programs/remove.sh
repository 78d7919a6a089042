# All mounts are empty after the files of the other scripts are removed.
# shellcheck shell=sh

rm -r "$A/d" "$A/copy" "$A/all.tar" "$B/clone" "$C/db"
for mount in "$A" "$B" "$C"; do
    names=$(ls -A "$mount")
    test -z "$names"
done
