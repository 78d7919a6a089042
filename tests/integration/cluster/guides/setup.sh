ln -s keel4 web
for n in 1 2; do eval "$(example $n)" >>printed; done
grep 'survives: 1' printed; grep 'authority is in' printed; is 700 stat -c %a keel1/etc/keelfs/authority
for n in 3 4; do eval "$(example $n)"; done
ssh keel3 'echo hello >/srv/shared/www/page'; is hello ssh web cat /srv/www/page; is page ssh web keelfs ls /
refused Read-only ssh web touch /srv/www/new

# Commands know where they are.
for command in status top; do says keel2:7700 ssh keel2 keelfs $command; no_match 127.0 said; done
says 'keelfs lock -- keelfs' ssh keel3 keelfs lock /lock -- keelfs sessions
ssh keel2 keelfs doctor >said || true; grep -E '^nodes +good' said

says keel3:7700 ssh keel2 keelfs status --node keel1
refused 'use sudo' ssh keel2 setpriv --reuid 1000 keelfs status

# Nothing is replaced.
kept() { cat keel?/etc/keelfs/{keelfs.toml,keys/*} web/etc/fstab; grep instance keel?/lib/keelfs/identity.toml; }; kept >before
ssh keel1 keelfs invite >invitation; join='keelfs setup --invitation -'
says 'node 1' ssh keel1 keelfs setup; says 'node 2, with the keys named key-2' ssh keel2 $join <invitation; says client ssh web keelfs setup
refused 'edit that file' ssh keel2 keelfs setup --mount /srv/other; refused 'another role' ssh web $join <invitation
kept | cmp - before

ssh keel5 dpkg -i $PWD/keelfs.deb
head -c 900 invitation | refused truncated ssh keel5 $join; refused 'contains none' ssh keel5 $join </dev/null
refused 'takes a file' ssh keel5 keelfs setup --invitation "$(<invitation)"; no_match invitation-1 said
refused 'cannot look up' ssh keel5 keelfs setup --address typo
ssh keel1 keelfs invite --client --path /typo | refused 'must exist' ssh keel5 $join
refused 'hide its files' ssh keel5 $join --mount /usr/bin <invitation
echo 10.78.0.5 unknown >>keel5/etc/hosts; refused '/etc/hosts of each node' ssh keel5 $join --address unknown <invitation
for closed in unreachable prohibit; do
    ssh keel5 ip route add $closed 10.78.0.0/30; refused 'ports must be open' ssh keel5 $join <invitation; ssh keel5 ip route delete 10.78.0.0/30
done

# A setup that is killed while it waits for the cluster leaves no key. Its warning shows that it has read the keys.
cp keel5/etc/hosts hosts-5; grep -v keel3 hosts-5 >keel5/etc/hosts; ssh keel5 ip route add unreachable 10.78.0.0/30
ssh keel5 "exec 2>$PWD/warned; $join <$PWD/invitation & until grep keel3 $PWD/warned; do kill -0 \$! || exit; sleep 0.1; done; kill -9 \$!; wait"
no_match -rl PRIVATE keel5/etc/keelfs
cp hosts-5 keel5/etc/hosts; ssh keel5 ip route delete 10.78.0.0/30

ssh keel5 rmdir /run/systemd/system; says 'keelfs serve --config' ssh keel5 keelfs setup; refused 'another cluster' ssh keel5 $join <invitation
for lost in /var/lib/keelfs /etc/keelfs/authority; do ssh keel5 rm -r $lost; refused 'but no node' ssh keel5 keelfs setup; done
refused 'another cluster' ssh keel5 $join <invitation; ssh keel5 'rm -r /etc/keelfs/keys; mkdir /run/systemd/system'

# As if a setup was interrupted after the cluster had added its node.
ssh keel1 keelfs member add keel5; ssh keel5 mkdir -p /var/lib/keelfs/{log,lost+found}
fold invitation | iconv -t UTF-16 | says 'node 4' ssh keel5 $join -o notify
is hello ssh keel5 cat /srv/shared/www/page; grep '^options = \["notify"\]' keel5/etc/keelfs/keelfs.toml

for n in 5 6; do eval "$(example $n)"; done
refused revoked ssh web keelfs ls /; ssh keel1 keelfs invite --list | grep -E '^web +client +/www +revoked'
ssh keel1 keelfs invite web --client --path /www --read-only | refused 'are revoked' ssh web $join
tar -xf authority.tar; says invitation-1 ssh keel2 keelfs invite --authority $PWD/authority; is authority/ca-key.pem grep -rl PRIVATE authority
ssh keel1 'for n in 1 2 3 4 5 6; do keelfs invite --client --json & done; wait' | grep -oP '"key-\d+"' | sort -u | is 6 wc -l

# No revocation is lost among others.
ssh keel1 'for n in $(seq 12); do keelfs invite many-$n --client; done >/dev/null; for n in $(seq 12); do keelfs invite --revoke many-$n & done; wait'
ssh keel1 keelfs invite --list | is 12 grep -cE '^many-.* revoked'

# The limit kills `invite` between the key and its certificate. The next one deletes that key.
secrets() { grep -rl PRIVATE keel1/etc/keelfs/authority | wc -l; }
ssh keel1 prlimit --core=0 --fsize=400 keelfs invite >said 2>&1 || true; is 2 secrets
ssh keel1 keelfs invite >invitation; is 1 secrets

# A dead member whose name has disappeared with it.
ssh keel5 systemctl stop keelfs
sed -i /keel5/d keel1/etc/hosts
says 'needs attention' ssh keel1 keelfs status
grep 'keelfs member remove keel5' said
refused 'not compared: node 4' ssh keel1 keelfs check
refused 'cannot look up keel5' ssh keel1 keelfs doctor
says 'keel5 is removed' ssh keel1 keelfs member remove keel5
