# shellcheck shell=bash disable=SC2154 # shell.rs sets the addresses
export KEELFS_TLS=$PWD/cluster/keys/client
authority=cluster/keys/authority
cp -a $authority first-day

# unpack DIRECTORY: writes the keys of the invitation on standard input there.
unpack() {
    mkdir "$1"
    python3 -c '
import base64, json, os, sys
os.umask(0o077)
for name, text in json.loads(base64.urlsafe_b64decode(input().split(":")[1] + "=="))["files"].items():
    open(f"{sys.argv[1]}/{name}", "w").write(text)' "$1"
}

# listed PATTERN: asks without any authority.
listed() {
    keelfs invite --list --authority none | grep -E "$1"
}

# is_refused KEYS NODE
is_refused() {
    refused 'revoked: for new keys' keelfs ls / --tls "$1" --node "$2"
}

for name in sold other third; do
    keelfs invite $name --client --authority $authority | unpack $name
done
keelfs invite reader --client --read-only --authority $authority | unpack reader
keelfs ls / --tls sold --node "$at3"
listed '^sold +client +/ +read-write +20[0-9-]{8} +20[0-9-]{8} +yes'
keelfs member list --tls other
listed '^other .* never'
says 'limited key cannot' keelfs invite --list --authority none --tls reader
no_match sold said

# An old copy of the authority knows the names, and gives no number twice.
says '"key-1"' keelfs invite --json --authority $authority
says '"key-2"' keelfs invite --json --authority first-day
keelfs keys create foreign
refused 'does not trust' keelfs invite --authority foreign

# The running nodes refuse at once, and the absent one when it is back.
keelfs cluster kill 3
refused 'majority depends' keelfs invite --revoke "$at2" --authority $authority
refused 'uses those keys' keelfs invite --revoke other --authority $authority --tls other
says 'when it returns' keelfs invite --revoke sold --authority $authority
is_refused sold "$at1"
is_refused sold "$at2"
keelfs cluster restart 3
soon is_refused sold "$at3"

# A list that lacks the first key, in the files of one node.
keelfs keys revoke first-day other
cp first-day/revoked.pem cluster/keys/node-1/
kill -HUP "$(keelfs status | awk '$1 == 1 { print $3 }')"
soon is_refused other "$at2"
is_refused sold "$at1"
keelfs invite --revoke third --authority first-day

# Keys that expire in a month.
openssl req -new -key cluster/keys/node-1/key.pem -subj '/CN=keelfs node' -out request
echo 'subjectAltName = DNS:node.keelfs' >extensions
openssl x509 -req -in request -extfile extensions -CA $authority/ca.pem -CAkey $authority/ca-key.pem -days 30 -out short.pem
cp short.pem cluster/keys/node-1/cert.pem
kill -HUP "$(keelfs status | awk '$1 == 1 { print $3 }')"
soon says 'node 1: its keys expire within 30 days' keelfs status
grep 'needs attention' said

# A client remembers that a node was revoked.
keelfs invite --revoke "$at3" --authority first-day
keelfs ls / --tls reader
refused 'key of this node was revoked' keelfs ls / --tls reader --node "$at3"

# Node 2 has no list in its files, and no other node is left to ask.
keelfs cluster stop
keelfs recover --data cluster/node-2 --yes
cp cluster/node-2/ledger whole
truncate -s -1 cluster/node-2/ledger
refused 'it is damaged' timeout 60 keelfs serve --data cluster/node-2 --tls cluster/keys/node-2
cp whole cluster/node-2/ledger
served recovered --data cluster/node-2 --tls cluster/keys/node-2
soon keelfs ls / --node "$at2"
for name in sold other third; do
    is_refused $name "$at2"
done
