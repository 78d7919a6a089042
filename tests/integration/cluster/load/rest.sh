# Three idle mounts, a schedule of snapshots, and a file that expires in a week.
# needs: root python3

last_entry() {
    keelfs status --json --node "$NODE1,$NODE2,$NODE3" |
        python3 -c 'import json, sys; print(max(node["applied"] or 0 for node in json.load(sys.stdin)))'
}

# entries_in SECONDS LEAST MOST
entries_in() {
    local before after
    before=$(last_entry) || return
    sleep "$1"
    after=$(last_entry) || return
    ((after - before >= $2 && after - before <= $3))
}

fetches() {
    keelfs metrics | awk -F '[" ]' '/^keelfs_request_duration_seconds_count/ && $2 ~ /^(leased_read|read_file)$/ { sum += $NF } END { print sum + 0 }'
}

# A busy machine may lose the lease, and the cache with it.
is_cached_after_rest() {
    local before
    cat mnt1/{1,2,3} mnt1/{1,2,3}
    before=$(fetches)
    sleep 12
    cat mnt1/{1,2,3}
    ((before > 0 && $(fetches) == before))
}

for number in 1 2 3; do
    echo "$number" >"mnt$number/$number"
done
keelfs snapshot schedule daily --every 1d --keep 7
week=$((7 * 24 * 3600))
before_ttl=$SECONDS
set_attribute ttl $week mnt1/1
after_ttl=$SECONDS
exec 3<mnt2/2
soon is_cached_after_rest

# Longer than the lifetime of a session. Each mount may renew once.
soon entries_in 32 0 3

# The next leader knows how long the rest was.
killed=$SECONDS
keelfs cluster kill leader
rm mnt3/2
passed=$((week - $(attribute ttl mnt3/1)))
((passed >= killed - after_ttl - 5 && passed <= SECONDS - before_ttl + 1))

# A mount that holds something, here a deleted file, ends the rest.
soon entries_in 6 4 20
is 2 cat <&3
exec 3<&-
soon entries_in 8 0 0
