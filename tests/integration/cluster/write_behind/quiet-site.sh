# A site makes four changes for each visitor, and then rests. After the first visitors, these changes are queued.
# needs: mounts curl

mkdir mnt1/sessions
mounted site "$NODE1" -o "write-behind,metrics=$NODE2"

synchronous_changes() {
    curl -sSf --noproxy '*' "http://$NODE2/metrics" | awk '/^keelfs_synchronous_changes_total/ { sum += $NF } END { print sum + 0 }'
}

# visit: a visitor comes after a rest.
visit() {
    sleep 1
    visitors=$((visitors + 1))
    {
        echo one
        echo two
        echo three
    } >site/sessions/$visitors
}

has_learnt() {
    local before
    before=$(synchronous_changes) || return
    visit
    is "$before" synchronous_changes
}

visitors=0
visit
is 4 synchronous_changes
soon has_learnt
before=$(synchronous_changes)
for _ in 1 2 3 4; do
    visit
done
note_count 'changes that wait: 4 visits' $(($(synchronous_changes) - before)) 0 0
is 'one two three' on_one_line cat mnt1/sessions/$visitors
