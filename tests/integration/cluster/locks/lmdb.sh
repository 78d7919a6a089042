# shellcheck shell=bash disable=SC2154
mounted other "$at1" -o write-behind
mkdir -p mnt1/d/db

# try PATH FLAG…
try() {
    local path=$1
    shift
    seq 16000 | mdb_load -T "$@" "mnt1/$path"
    # This reader keeps the database open, until its pipe is closed.
    exec 3< <(exec mdb_dump "$@" "mnt1/$path")
    pids+=($!)
    read -r _ <&3
    mdb_load -T "$@" "mnt1/$path" <<<$'beside\nvalue'
    refused 'temporarily unavailable' mdb_load -T "$@" "other/$path" <<<$'refused\nvalue'
    exec 3<&-
    soon mdb_stat "$@" "other/$path"
    mdb_load -T "$@" "other/$path" <<<$'after\nvalue'
    soon says 'Entries: 8002' mdb_stat "$@" "mnt1/$path"
}
try d/db
try d/file -n

# Other programs share such names between mounts.
python3 - <<'END'
import fcntl
files = [open(f"{mount}/my-lock", "w+") for mount in ("mnt1", "other")]
for file in files:
    fcntl.lockf(file, fcntl.LOCK_SH | fcntl.LOCK_NB)
END
