# Shortens a file through one mount, and prints the file's end on another mount, which may not inspect its callers.
# shellcheck shell=sh

unmount() {
    "$KEELFS" umount "$DIR/m"
    "$KEELFS" umount "$DIR/other"
}
trap unmount EXIT

"$KEELFS" mount "$NODE" "$DIR/other" -o nosharecache --background --log "$DIR/log/other"
setpriv --bounding-set=-sys_ptrace "$KEELFS" mount "$NODE" "$DIR/m" --background --log "$DIR/log/m"

# The file is already open when it becomes shorter. The shell has no command for lseek.
cd "$DIR" || exit
echo 'longer content' >other/file
perl -e '
    open F, "m/file" or die;
    truncate "other/file", 7 or die;
    print "end: ", sysseek(F, 0, 2), ".\n"'
