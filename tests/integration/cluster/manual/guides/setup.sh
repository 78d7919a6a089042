# docs/setup.md: three nodes and the client `web`. The spare machine keel5 shows how `keelfs setup` fails.
# shellcheck shell=bash
# shellcheck disable=SC2029 # the commands for ssh are put together here

# join_cluster MACHINE FLAG…: sets the machine up with the invitation on standard input.
join_cluster() {
    ssh "$1" keelfs setup --invitation - "${@:2}"
}

# --- the cluster of the page

# The fourth machine gets the name of the client.
ln -s keel4 web

# Install the package, and set up three nodes. Only root can read the authority.
run_example 1 >printed
run_example 2 >>printed
grep 'survives: 1' printed
grep 'CA is in' printed
grep 'turn on undo' printed
is 700 stat -c %a keel1/etc/keelfs/authority

# Check the cluster, schedule snapshots, and add a scoped client. It sees only /www, and cannot write.
run_example 3
ssh keel2 keelfs snapshot schedule hourly --every 1h --keep 24
ssh keel1 mkdir /srv/shared/www
ssh keel1 keelfs invite web --client --path /www --read-only | join_cluster web --mount /srv/www
ssh keel3 'echo hello >/srv/shared/www/page'
is hello ssh web cat /srv/www/page
is page ssh web keelfs ls /
refused 'did you mean /www?' ssh keel1 keelfs quota /srv/shared/www
refused Read-only ssh web touch /srv/www/new

# Commands find the cluster without flags. They show the name of their own node, not its loopback address.
for command in status top; do
    says keel2:7700 ssh keel2 keelfs "$command"
    no_match 127.0 said
done
says 'keelfs lock -- keelfs' ssh keel3 keelfs lock /lock -- keelfs sessions
# The other findings of `doctor` depend on the real machine.
ssh keel2 keelfs doctor >said || true
grep -E '^nodes +good' said

# The machine's keys are also used with --node. Only root can read them.
says keel3:7700 ssh keel2 keelfs status --node keel1
refused 'use sudo' ssh keel2 setpriv --reuid 1000 keelfs status

# A repeated setup reports what the machine is, refuses other settings, and replaces nothing.
print_configuration() {
    cat keel?/etc/keelfs/{keelfs.toml,keys/*} web/etc/fstab
    grep instance keel?/lib/keelfs/identity.toml
}
print_configuration >before
ssh keel1 keelfs invite >invitation
says 'node 1' ssh keel1 keelfs setup
no_match 'turn on undo' said
says 'node 2, with the certificate named key-2' join_cluster keel2 <invitation
says client ssh web keelfs setup
refused 'edit that file' ssh keel2 keelfs setup --mount /srv/other
refused 'another role' join_cluster web <invitation
grep 'To keep the role and limit' said
print_configuration | cmp - before

# The administrator moves the client's mount, and writes its line by hand. A repeated setup updates that line, and adds no other.
ssh web keelfs umount /srv/www
ssh web mkdir /srv/shared
echo 'keel1,gone:/  /srv/shared  fuse.keelfs  _netdev,tls=/etc/keelfs/keys,soft  0 0' >web/etc/fstab
says '/srv/shared is ready' ssh web keelfs setup
is 'keel1:7700,keel2:7700,keel3:7700:/  /srv/shared  fuse.keelfs  _netdev,tls=/etc/keelfs/keys,soft  0 0' cat web/etc/fstab

# A node and a client that an earlier release has prepared for containers get the missing options. The choice `soft` stays.
touch {keel2,web}/etc/keelfs/containers
refused 'lacks restart' ssh keel2 keelfs doctor
refused 'lacks restart' ssh web keelfs doctor
for machine in keel2 web; do
    says 'keelfs remount' ssh "$machine" keelfs setup --containers
    refused 'keelfs remount' ssh "$machine" keelfs doctor
    no_match lacks said
done
grep -Fx 'options = ["restart"]' keel2/etc/keelfs/keelfs.toml
grep -F ',soft,restart  0 0' web/etc/fstab

# --- setups that fail

ssh keel5 dpkg -i "$PWD/keelfs.deb"

# The invitation is incomplete, empty, or given in place of a file name. The error does not repeat the secret.
head -c 900 invitation | refused truncated join_cluster keel5
refused 'contains none' join_cluster keel5 </dev/null
refused 'takes a file' ssh keel5 keelfs setup --invitation "$(<invitation)"
no_match invitation-1 said

# The address, the directory of a client, or the mount point is wrong.
refused 'cannot look up' ssh keel5 keelfs setup --address typo
ssh keel1 keelfs invite --client --path /typo | refused 'must exist' join_cluster keel5
refused 'hide its files' join_cluster keel5 --mount /usr/bin <invitation

# Only the new machine knows its name.
echo 10.78.0.5 unknown >>keel5/etc/hosts
refused '/etc/hosts of each node' join_cluster keel5 --address unknown <invitation

# The new machine cannot reach the three nodes.
network_of_nodes=10.78.0.0/30
for route in unreachable prohibit; do
    ssh keel5 ip route add "$route" $network_of_nodes
    refused 'ports must be open' join_cluster keel5 <invitation
    ssh keel5 ip route delete $network_of_nodes
done

# kill_setup_after_warning INVITATION LOG: the warning about the unknown name keel3 shows that the setup has read the keys.
kill_setup_after_warning() {
    keelfs setup --invitation - <"$1" 2>"$2" &
    setup=$!
    until grep keel3 "$2"; do
        # This fails if the setup has ended by itself.
        kill -0 "$setup"
        sleep 0.1
    done
    kill -KILL "$setup"
    wait
}

# A setup that is killed while it waits for the cluster leaves no private key.
cp keel5/etc/hosts complete-hosts
grep -v keel3 complete-hosts >keel5/etc/hosts
ssh keel5 ip route add unreachable $network_of_nodes
call_on keel5 kill_setup_after_warning "$PWD/invitation" "$PWD/warned"
no_match -rl PRIVATE keel5/etc/keelfs
cp complete-hosts keel5/etc/hosts
ssh keel5 ip route delete $network_of_nodes

# Without systemd, the setup prints the command that starts the node. keel5 now has a cluster of its own, and joins no other.
ssh keel5 rmdir /run/systemd/system
says 'keelfs serve --config' ssh keel5 keelfs setup
refused 'another cluster' join_cluster keel5 <invitation

# As long as the keys of that cluster remain, the machine neither creates nor joins another cluster.
for lost in /var/lib/keelfs /etc/keelfs/authority; do
    ssh keel5 rm -r "$lost"
    refused 'but no node' ssh keel5 keelfs setup
done
refused 'another cluster' join_cluster keel5 <invitation
ssh keel5 rm -r /etc/keelfs/keys
ssh keel5 mkdir /run/systemd/system

# A setup that was interrupted after the cluster had added its node can be repeated. The invitation survives wrapped lines and UTF-16.
ssh keel1 keelfs member add keel5
ssh keel5 mkdir -p /var/lib/keelfs/{log,lost+found}
fold invitation | iconv -t UTF-16 | says 'node 4' join_cluster keel5 -o notify
is hello ssh keel5 cat /srv/shared/www/page
grep '^options = \["notify"\]' keel5/etc/keelfs/keelfs.toml

# --- the authority

# List the invitations, revoke the client, and save the authority.
ssh keel1 keelfs invite --list
ssh keel1 keelfs invite --revoke web
run_example 4

# The client has lost its access. A new invitation does not replace its revoked keys.
refused revoked ssh web keelfs ls /
ssh keel1 keelfs invite --list | grep -E '^web +client +/www +revoked'
ssh keel1 keelfs invite web --client --path /www --read-only | refused 'is revoked: repeat' join_cluster web

# The nodes know the keys of a container too, so the saved authority is enough to revoke them.
ssh keel1 keelfs keys client /etc/keelfs/authority /etc/keelfs/container --path /www
ssh keel2 keelfs invite --list | grep -E '^container +client +/www'

# The saved authority works on another machine, and keeps no private key but its own.
tar -xf authority.tar
says invitation-1 ssh keel2 keelfs invite --authority "$PWD/authority"
is authority/ca-key.pem grep -rl PRIVATE authority

# Concurrent invitations get different names.
invite_concurrently() {
    for _ in $(seq 6); do
        keelfs invite --client --json &
    done
    wait
}
call_on keel1 invite_concurrently >invitations
grep -oE '"key-[0-9]+"' invitations | sort -u | is 6 wc -l

# None of several concurrent revocations is lost.
revoke_concurrently() {
    for number in $(seq 12); do
        keelfs invite "many-$number" --client >/dev/null
    done
    for number in $(seq 12); do
        keelfs invite --revoke "many-$number" &
    done
    wait
}
call_on keel1 revoke_concurrently
ssh keel1 keelfs invite --list | is 12 grep -cE '^many-.* revoked'

# A limit on the size of files kills `invite` between the private key and its certificate. The next `invite` deletes that key.
count_private_keys() {
    grep -rl PRIVATE keel1/etc/keelfs/authority | wc -l
}
ssh keel1 prlimit --core=0 --fsize=400 keelfs invite >said 2>&1 || true
is 2 count_private_keys
ssh keel1 keelfs invite >invitation
is 1 count_private_keys

# --- a dead member whose name has disappeared with it

ssh keel5 systemctl stop keelfs
sed -i /keel5/d keel1/etc/hosts

# The commands name the problem, and the member can still be removed by its name.
says 'needs attention' ssh keel1 keelfs status
has_said 'cannot look up keel5'
no_match 'member remove' said
refused 'not compared: node 4' ssh keel1 keelfs check
refused 'cannot look up keel5' ssh keel1 keelfs doctor
refused 'the majority needs node 1' ssh keel1 keelfs remount --timeout 0
says 'keel5 is removed' ssh keel1 keelfs member remove keel5

# The name of keys does not show which node depends on them.
says 'the node on keel3 runs with this certificate' ssh keel1 keelfs invite --revoke key-3
