# Counts the log entries and the requests of some jobs.
# needs: root mounts python3 rsync

# metric PATTERN: the sum of the node's metrics whose names match.
metric() {
    keelfs metrics | awk -v pattern="^keelfs_$1" '$1 ~ pattern { sum += $2 } END { print sum + 0 }'
}

# cost PATTERN COMMAND…: runs the command, and sets `cost` to the growth of the metric.
cost() {
    local before
    before=$(metric "$1")
    "${@:2}" >/dev/null
    cost=$(($(metric "$1") - before))
}
entries=raft_last_index
queries='request_duration_seconds_count.type="(leased_query|leased_read|run_query|read_file)'

# A program that swaps a file finds its own version and content in the cache.
echo 0 >mnt1/counter
cost "$queries" python3 -c '
import os
for _ in range(200):
    version = os.getxattr("mnt1/counter", "keelfs.version")
    os.setxattr("mnt1/counter", "keelfs.cas", b"%s\n%d" % (version, int(open("mnt1/counter").read()) + 1))'
is 200 keelfs read /counter
note_count "queries: 200 swaps through a mount" "$cost" 0 49

# A new file has the usual block size, which GDBM keeps for good, and by which cp finds holes.
is $((64 << 10)) sh -c 'touch mnt1/empty && stat -c %o mnt1/empty'

# `keelfs cp` asks nothing about each file.
mkdir -p tree/{a,b,c}/{d,e}
for file in tree/{a,b,c}/{d,e}/{1..50}; do
    echo "$file" >"$file"
done
cost "$queries" keelfs cp -r tree :/app
((cost < 100))
(ulimit -n 64 && keelfs cp -r :/app downloaded)
diff -r tree downloaded

# A rollback builds only what has changed, also if the previous rollback has left copies.
keelfs snapshot create s
for _ in 1 2; do
    echo bad >mnt1/app/a/d/1
    rm mnt1/app/b/d/1
    touch mnt1/app/c/e/new
    cost $entries keelfs snapshot restore s /app --replace --force
    ((cost < 100))
    is '' rsync -nric --delete mnt1/app/.snapshots/s/ mnt1/app --times
done

# The nodes refuse a partial copy that lacks the file of a `keelfs lock`, so the restore goes on with a whole copy.
keelfs lock /app/b/e/1 -- sleep 600 &
pids+=($!)
soon says held keelfs locks /app
echo bad >mnt1/app/a/d/1
keelfs snapshot restore s /app --replace --force
is '' rsync -nric --delete mnt1/app/.snapshots/s/ mnt1/app --times
