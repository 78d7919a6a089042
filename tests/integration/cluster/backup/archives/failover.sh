# A restore with a scoped certificate replaces a directory atomically, although a program reads there and the leader is killed.
# needs: root mounts

# The team's directory has a quota, and a large file with two names.
export KEELFS_NODES=$NODE1,$NODE2,$NODE3
keelfs keys client cluster/keys/authority team --path /teams/a
mkdir -p mnt1/teams/a/d
set_attribute quota 41M mnt1/teams/a
head -c 20M /dev/urandom >data
cp data mnt1/teams/a/d/data
ln mnt1/teams/a/d/data mnt1/teams/a/d/link
echo old >mnt1/teams/a/d/note
mounted idle "$KEELFS_NODES:/teams/a/d" --tls cluster/keys/client
mounted busy "$KEELFS_NODES:/" --tls team
keelfs backup --to team.tar --tls team

# One mount caches a change and becomes idle. The other mount reads all the time.
echo changed >idle/note
is changed cat idle/note
is 2 stat -c %h idle/link
(
    set +x
    until [ -e stop ]; do
        cat busy/d/note 2>&1 || true
    done >seen
) &
reader=$!
pids+=("$reader")
sleep 15

# The leader is killed in the middle of the archive.
mkfifo pipe
keelfs restore pipe / --replace --tls team &
restore=$!
leader=$(keelfs status --tls cluster/keys/client | awk '$4 == "leader" { print $1 }')
{
    head -c 10M team.tar
    keelfs cluster kill "$leader" >&2
    tail -c +$((10 * 1024 * 1024 + 1)) team.tar
} >pipe
wait "$restore"
is old cat busy/d/note

# The reader always found a whole file, and never the changed file after the restored one.
touch stop
wait "$reader"
no_match -vx -e changed -e old seen
sed -n '/^old$/,$p' seen | no_match -x changed

# The idle mount shows the restored tree, and the quota still applies.
is old cat idle/note
is 2 stat -c %h idle/link
cmp data idle/link
is d ls -A mnt1/teams/a
is $((41 * 1024 * 1024)) attribute quota mnt1/teams/a
refused 'quota exceeded' cp data idle/more
