# A program writes one page of a file, and reads another. That neither waits for the write, nor fetches the page again.
# needs: mounts python3

fetches() {
    keelfs metrics | awk -F '[" ]' '/^keelfs_request_duration_seconds_count/ && $2 ~ /^(leased_read|read_file)$/ { sum += $NF } END { print sum + 0 }'
}

mkdir mnt1/data
head -c 1M /dev/urandom >expected
cp expected mnt1/data/table
mounted behind "$NODE1" -o write-behind

for mount in behind mnt1; do
    cold=$(fetches)
    cmp expected $mount/data/table
    index=$(log_index)
    fetched=$(fetches)
    python3 "$SOURCES/write_behind/write_and_read.py" $mount/data/table expected 400
    test "$fetched" -gt "$cold"
    note_count "fetches: 400 pages on $mount" $(($(fetches) - fetched)) 0 199
    if [ $mount = behind ]; then
        note_entries '400 pages' "$index" 199
    fi
    cmp expected $mount/data/table
done
cmp expected behind/data/table
