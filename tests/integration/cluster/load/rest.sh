# Three idle mounts, a schedule of snapshots, and a file that expires in a week.
# needs: root python3

last_entry() {
    keelfs status --json --node "$NODE1,$NODE2,$NODE3" |
        python3 -c 'import json, sys; print(max(node["applied"] or 0 for node in json.load(sys.stdin)))'
}

# entries_in SECONDS: prints by how many entries the log grows.
entries_in() {
    local before after
    before=$(last_entry) || return
    sleep "$1"
    after=$(last_entry) || return
    echo $((after - before))
}

is_busy() {
    [ "$(entries_in 6)" -ge 4 ]
}

fetches() {
    keelfs metrics | awk -F '[" ]' '/^keelfs_request_duration_seconds_count/ && $2 ~ /^(leased_read|read_file)$/ { sum += $NF } END { print sum + 0 }'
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
cat mnt1/{1,2,3} mnt1/{1,2,3}
before=$(fetches)
test "$before" -gt 0
sleep 12
is '1 2 3' on_one_line cat mnt1/{1,2,3}
note_count 'fetches: after a rest' $(($(fetches) - before)) 0 0

# Longer than the lifetime of a session. Each mount may renew once.
soon is 0 entries_in 8
entries=$(entries_in 32)
note_count 'entries: 32 s at rest' "$entries" 0 3

# The next leader knows how long the rest was.
killed=$SECONDS
keelfs cluster kill leader
rm mnt3/2
passed=$((week - $(attribute ttl mnt3/1)))
((passed >= killed - after_ttl - 5 && passed <= SECONDS - before_ttl + 1))

# A mount that holds something, here a deleted file, ends the rest.
soon is_busy
entries=$(entries_in 6)
note_count 'entries: 6 s with a deleted file open' "$entries" 4 20
is 2 cat <&3
exec 3<&-
soon is 0 entries_in 8
