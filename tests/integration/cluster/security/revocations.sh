# A revocation reaches all nodes. Neither an old copy of the authority, nor an old list, nor a recovery undoes it.
# needs: python3 openssl

export KEELFS_TLS=$PWD/cluster/keys/client
authority=cluster/keys/authority
cp -a "$authority" first-day

# unpack DIRECTORY: writes the keys of the invitation on standard input there.
unpack() {
    mkdir "$1"
    python3 "$SOURCES/security/unpack_invitation.py" "$1"
}

# listed PATTERN: the cluster's list of keys has such a line. No authority is consulted.
listed() {
    keelfs invite --list --authority none | grep -E "$1"
}

reload_node_1() {
    local process
    process=$(keelfs status | awk '$1 == 1 { print $3 }')
    kill -HUP "$process"
}

# is_refused KEYS NODE: the node refuses the keys as revoked.
is_refused() {
    refused 'revoked: for a new certificate' keelfs ls / --tls "$1" --node "$2"
}

# The cluster lists the invited keys and their last use, but not for a scoped certificate.
for name in sold other third; do
    keelfs invite "$name" --client --authority "$authority" | unpack "$name"
done
keelfs invite reader --client --read-only --authority "$authority" | unpack reader
keelfs ls / --tls sold --node "$NODE3"
listed '^sold +client +/ +read-write +20[0-9-]{8} +20[0-9-]{8} +yes'
keelfs member list --tls other
listed '^other .* never'
says 'scoped certificate cannot' keelfs invite --list --authority none --tls reader
no_match sold said

# An old copy of the authority knows the names, and gives no number twice.
says '"key-1"' keelfs invite --json --authority "$authority"
says '"key-2"' keelfs invite --json --authority first-day
keelfs keys create foreign
refused 'does not trust' keelfs invite --authority foreign

# Keys that were made by hand are listed and revoked by the name of their directory.
keelfs keys client "$authority" by-hand --path /app
keelfs invite --list --authority "$authority" | grep -E '^by-hand +client +/app'

# A revocation that reaches no node is a failure, also if the command knows no cluster.
exits_with 5 env --unset KEELFS_NODES --chdir by-hand keelfs invite --revoke by-hand --authority "../$authority" 2>said
has_said 'no node has the revocation'
keelfs invite --revoke by-hand --authority "$authority"
is_refused by-hand "$NODE1"

# The running nodes refuse at once, and the absent one when it is back.
keelfs cluster kill 3
refused 'majority depends' keelfs invite --revoke "$NODE2" --authority "$authority"
refused 'uses that certificate' keelfs invite --revoke other --authority "$authority" --tls other
says 'when it returns' keelfs invite --revoke sold --authority "$authority"
is_refused sold "$NODE1"
is_refused sold "$NODE2"
keelfs cluster restart 3
soon is_refused sold "$NODE3"

# One node gets a list that lacks the first revocation. Both revocations apply afterwards.
keelfs keys revoke first-day other
cp first-day/revoked.pem cluster/keys/node-1/
reload_node_1
soon is_refused other "$NODE2"
is_refused sold "$NODE1"
keelfs invite --revoke third --authority first-day

# `status` warns of keys that expire in a month.
openssl req -new -key cluster/keys/node-1/key.pem -subj '/CN=keelfs node' -out request
echo 'subjectAltName = DNS:node.keelfs' >extensions
openssl x509 -req -in request -extfile extensions -CA "$authority/ca.pem" -CAkey "$authority/ca-key.pem" -days 30 -out short.pem
cp short.pem cluster/keys/node-1/cert.pem
reload_node_1
soon says 'node 1: its certificate expires within 30 days' keelfs status
has_said 'needs attention'

# A client remembers that a node was revoked.
keelfs invite --revoke "$NODE3" --authority first-day
keelfs ls / --tls reader
refused 'certificate of this node was revoked' keelfs ls / --tls reader --node "$NODE3"

# Nobody expects a revoked node to return.
keelfs cluster kill 3
keelfs invite --revoke "$NODE3" --authority first-day 2>said
no_match 'when it returns' said

# Node 2 has no list in its files, and no other node is left to ask.
keelfs cluster stop
says "serve --data cluster/node-2 --tls $PWD/cluster/keys/node-2" keelfs recover --data cluster/node-2 --tls cluster/keys/node-2 --yes
cp cluster/node-2/ledger whole
truncate -s -1 cluster/node-2/ledger
refused 'it is damaged' timeout 60 keelfs serve --data cluster/node-2 --tls cluster/keys/node-2
cp whole cluster/node-2/ledger
served recovered --data cluster/node-2 --tls cluster/keys/node-2
soon keelfs ls / --node "$NODE2"
for name in sold other third; do
    is_refused "$name" "$NODE2"
done
