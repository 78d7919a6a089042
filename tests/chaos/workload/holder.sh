# holder.sh COUNT LOCAL SHARED: appends the lock's token COUNT times to both files, ten times a second. Ignores SIGTERM.
# shellcheck shell=sh

trap '' TERM
count=$1

append_tokens() {
    for _ in $(seq "$count"); do
        echo "$KEELFS_LOCK_TOKEN" >>"$1" || break
        sleep 0.1
    done
}

# Writes to the mount may hang or fail, so they have a process of their own.
append_tokens "$3" 2>/dev/null &
append_tokens "$2"
wait
