# A site makes four changes for each visitor, and then rests. After the first visitors, these changes are queued.
# needs: mounts curl

mkdir mnt1/sessions
mounted site "$NODE1" -o "write-behind,metrics=$NODE2"

synchronous_changes() {
    curl -sSf --noproxy '*' "http://$NODE2/metrics" | awk '/^keelfs_synchronous_changes_total/ { sum += $NF } END { print sum + 0 }'
}

# visit COUNT: a visitor comes after a rest, and so many changes wait for the cluster.
visit() {
    local before
    sleep 1
    before=$(synchronous_changes)
    visitors=$((visitors + 1))
    {
        echo one
        echo two
        echo three
    } >site/sessions/$visitors
    is $((before + $1)) synchronous_changes
}

four_visits_in_a_row_do_not_wait() {
    visit 0 && visit 0 && visit 0 && visit 0
}

visitors=0
visit 4
# On a busy machine, a slow visit does not pay, and the mount learns again.
soon four_visits_in_a_row_do_not_wait
is 'one two three' on_one_line cat mnt1/sessions/$visitors
