# An LMDB database can be open on only one mount at a time.
# needs: mounts mdb_load python3

mounted other "$NODE1" -o write-behind
mkdir -p mnt1/d/db

# check_database PATH FLAG…
check_database() {
    local path=$1
    shift
    seq 16000 | mdb_load -T "$@" "mnt1/$path"

    # This reader keeps the database open, until its pipe is closed.
    exec 3< <(exec mdb_dump "$@" "mnt1/$path")
    pids+=($!)
    read -r _ <&3

    # Only the mount of the reader can write.
    mdb_load -T "$@" "mnt1/$path" <<<$'beside\nvalue'
    refused 'temporarily unavailable' mdb_load -T "$@" "other/$path" <<<$'refused\nvalue'

    # The other mount can write after the reader has ended.
    exec 3<&-
    soon mdb_stat "$@" "other/$path"
    mdb_load -T "$@" "other/$path" <<<$'after\nvalue'
    soon says 'Entries: 8002' mdb_stat "$@" "mnt1/$path"
}

# A database is a directory, or with -n a single file.
if [ "$HAS_SHARED_MAPPINGS" = yes ]; then
    check_database d/db
    check_database d/file -n
fi

# Other programs share such names between mounts.
python3 "$SOURCES/files/locks/shared_lock_file.py"
