# After `keelfs recover`, clients choose the new cluster, and the old nodes stop when they learn of it.

echo old | keelfs write /file
entry=$(keelfs backup --to full.tar)
keelfs check

# Node 3 misses a write. It cannot be recovered while a node with newer data runs.
keelfs cluster kill 3
echo newer | keelfs write /file
keelfs cluster kill 2
refused "node 1 at $NODE1 is running and has newer data" keelfs recover --data cluster/node-3 --yes

# A node that runs with older data may be a witness, and votes in any case.
keelfs cluster kill 1
served stale --data cluster/node-3
stale=$!
soon keelfs metrics --node "$NODE3"
refused 'has a majority with this node' keelfs recover --data cluster/node-1 --yes
kill -KILL "$stale"
wait "$stale" || true

# Without other nodes, the recovery works, and can be repeated.
keelfs recover --data cluster/node-3 --yes
keelfs recover --data cluster/node-3 --yes

# Both clusters run, because the old nodes do not know the address of the new cluster.
served apart --data cluster/node-3 --listen "$NODE4"
apart=$!
echo new | keelfs write /file --node "$NODE4"
served one --data cluster/node-1
one=$!
served two --data cluster/node-2
soon is newer keelfs read /file

# A client that reaches both clusters warns, and reads from the new one.
soon says 'has replaced cluster' keelfs read /file --node "$NODE1,$NODE2,$NODE4"
grep -x new said
refused 'has replaced cluster' keelfs doctor --node "$NODE1,$NODE4"

# The new cluster does not continue the backups of the old one.
refused 'make a complete backup first' keelfs backup --since "$entry" --to more.tar --node "$NODE4"
refused 'make a complete backup first' keelfs backup --since full.tar --to more.tar --node "$NODE4"

# A client does not choose between unrelated clusters.
keelfs init --data other --address "$NODE5"
served other --data other
soon refused 'different clusters' keelfs ls / --node "$NODE4,$NODE5"

# The old nodes stop when node 3 returns to its address.
kill "$apart"
wait "$apart"
served three --data cluster/node-3
three=$!
soon grep 'must not serve any more' one.log
soon grep 'must not serve any more' two.log
exits_with 75 wait "$one"
refused 'recovered already' keelfs recover --data cluster/node-1 --yes
is new keelfs read /file --node "$NODE1,$NODE2,$NODE3"
refused 'no member has this address' keelfs doctor --node "$NODE1,$NODE3"
no_match 'start the node there' said

# When the new cluster is gone, an old node serves only after a recovery of its own.
kill "$three"
wait "$three"
refused 'must not serve any more' keelfs serve --data cluster/node-1
keelfs recover --data cluster/node-1 --yes
served again --data cluster/node-1
is newer keelfs read /file
