# `keelfs status` and `keelfs doctor` report nodes that do not refuse the same keys.
# needs: mounts

export KEELFS_TLS=$PWD/cluster/keys/client
export KEELFS_NODES=$NODE1,$NODE2,$NODE3

# reload NODE: makes the node read its key files again.
reload() {
    echo "tls = \"$PWD/cluster/keys/node-$1\"" >node.toml
    keelfs reload --config node.toml "$(cat "cluster/node-$1.pid")"
}

# A revocation by the cluster's authority spreads from node 1.
keelfs keys client cluster/keys/authority stolen
mounted thief "$NODE1" --tls stolen
keelfs keys revoke cluster/keys/authority stolen
cp cluster/keys/authority/revoked.pem cluster/keys/node-1
reload 1

# Only node 3 trusts this authority, so its list does not spread.
keelfs keys create other
keelfs keys client other stranger
keelfs keys revoke other stranger
cat other/ca.pem >>cluster/keys/node-3/ca.pem
cp other/revoked.pem cluster/keys/node-3
reload 3
soon says 'still work: 1 on node 1, 2; 2 on node 3' keelfs status
has_said 'needs attention'
refused 'some of these still work' keelfs doctor
soon grep 'key was revoked' thief.log

# A damaged list is reported too.
echo damaged >cluster/keys/node-3/revoked.pem
refused 'revoked.pem is damaged' reload 3
soon says 'node 3: it has refused its new certificate files' keelfs status

# The warnings end when node 3 has the right files.
cp cluster/keys/authority/{ca,revoked}.pem cluster/keys/node-3
reload 3
soon says healthy keelfs status
