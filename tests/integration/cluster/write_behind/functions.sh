# Functions for the scripts that use a mount with `write-behind`.

# log_index: adds an entry to the cluster's log, and prints the index of that entry.
log_index() {
    keelfs write /index /dev/null
}

# note_entries WHAT INDEX MOST: notes by how many entries the log has grown since the index.
note_entries() {
    local now
    now=$(log_index)
    note_count "entries: $1" $((now - $2)) 1 "$3"
}

# start_writer DIRECTORY: appends to DIRECTORY/log in the background, and returns when the mount has borrowed files. Line N of the
# log is N. The local file `completed` gets each line whose write has returned. $WRITER is the process.
start_writer() {
    mkdir -p "$1"
    rm -f stop
    (
        set +x
        line=0
        until [ -e stop ]; do
            line=$((line + 1))
            echo "$line" >>"$1/log"
            echo "$line" >>completed
        done
    ) &
    WRITER=$!
    pids+=("$WRITER")
    soon test -s completed
    soon says BORROWED keelfs sessions
}

# stop_writer: fails if the writer has got an error.
stop_writer() {
    touch stop
    wait "$WRITER"
}

# mount_process NAME: prints the process that serves this mount point.
mount_process() {
    pgrep -f -- "mount .*$PWD/$1"
}
