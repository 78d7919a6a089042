# needs: root mounts
unset KEELFS_NODES
mkdir -p mnt1/site/d mnt1/private other
echo first | tee mnt1/site/f mnt1/private/f
keelfs init --data other/data --address "$NODE2"
served other --data other/data
other_node=$!
mounted other/mnt "$NODE2" -o hard
mkdir other/mnt/site
echo second >other/mnt/site/f

is first env -C mnt1/site keelfs read /site/f
is second env -C other/mnt keelfs read /site/f
is second keelfs read other/mnt/site/f
says leader env -C mnt1/site keelfs cluster status
refused 'another cluster' keelfs rm other/mnt/site/f --dir cluster
refused 'another cluster' keelfs mv other/mnt/site/f mnt1/site/g
refused 'another cluster' keelfs mv /site/f other/mnt/site/g
refused 'no such' keelfs read "$PWD/other/mnt/site/f"
no_match 'did you mean' said
says 'would be lost' keelfs backup --to mnt1/saved.tar
keelfs backup --to other/mnt/saved.tar 2>said
test ! -s said

# The certificate decides, not the mount.
keelfs keys client cluster/keys/authority scope --path /site
is first keelfs read mnt1/site/f --tls scope
refused 'scoped to /site' keelfs read mnt1/private/f --tls scope
KEELFS_TLS=scope refused 'scoped to /site' keelfs read mnt1/private/f
mounted scoped "$NODE1" --tls scope
echo old >scoped/d/config
keelfs update scoped/d/config --rename --ttl 1h -- sed s/old/new/
is new cat mnt1/site/d/config
refused 'without --rename' keelfs update scoped/d/config --rename -- cat
chmod 755 .
cp "$(readlink -f bin/keelfs)" bin/for-users
refused -tls setpriv --reuid 1000 --regid 1000 --clear-groups bin/for-users read mnt1/private/f

# The kernel still takes a moved directory for the one that now has its path.
refused moved env -C mnt1/site/d sh -c 'keelfs mv /site/d /e && keelfs mkdir -p /site/d/x && keelfs rm -r x'
refused dot env -C mnt1/site/d keelfs rm -r ..
refused empty env -C mnt1/site keelfs rm -r ''
ln -s mnt1/site link
refused 'no mount' keelfs rm -r link
is 'd f' on_one_line keelfs ls link/
refused 'a link' keelfs rm -r link/
ln -s site mnt1/current
set_attribute quota 1M mnt1/site
says /site keelfs quota mnt1/current/
refused 'a link' keelfs rm -r mnt1/current/
mounted part "$NODE1:/site" --tls cluster/keys/client
refused 'mount point' keelfs mv part /elsewhere
ln -s ../private/f part/up
is first keelfs cat mnt1/site/up
keelfs snapshot create s
refused 'leaves its mount' keelfs cat part/up
refused 'leaves its mount' keelfs snapshot restore s part/up --replace
refused 'leaves its mount' keelfs txn --read part/up=copy
mkdir mnt1/covered
touch mnt1/covered/f
ln -s covered/f mnt1/under
refused 'leaves its mount' unshare --mount sh -c 'mount --bind mnt1/private mnt1/covered && keelfs cat mnt1/under'
ln -s "$PWD/mnt1/private" mnt1/to-directory
ln -s "$PWD/mnt1/private/f" mnt1/to-file
refused 'link to a directory' keelfs mv mnt1/private/f mnt1/to-directory
refused 'same file' keelfs mv mnt1/to-file mnt1/private/f
ln -s to-directory/f mnt1/through
refused 'same file' keelfs mv mnt1/through mnt1/private/f
refused 'same file' keelfs cp -r mnt1/through :/private/f
refused 'same file' keelfs cp -r :/through mnt1/private/f
# An equal inode number in another cluster is another file.
touch other/mnt/twin{1..20}
ln -s "$(find "$PWD/other/mnt" -type f -inum "$(stat -c %i mnt1/private/f)")" mnt1/to-twin
ln mnt1/private/f mnt1/twin
keelfs mv mnt1/to-twin mnt1/twin
touch local-file
ln -s "$PWD/local-file" mnt1/to-local
refused 'same file' keelfs cp -r :/to-local local-file
ln -s /only/on/other/machines mnt1/next
keelfs mv mnt1/next mnt1/to-directory
says /site/new env -C mnt1/site keelfs txn --write new=/dev/null

exec 8>mnt1/lock
flock 8
keelfs lock /lock --timeout 5s -- true 2>waiting 8>&- &
pids+=($!)
soon grep 'use --wait' waiting
exec 8>&-

# This mount waits for ever.
cd other/mnt/site || exit
kill -STOP "$other_node"
exits_with 5 keelfs status --timeout 1s
exits_with 5 keelfs read missing --timeout 1s
kill -CONT "$other_node"
