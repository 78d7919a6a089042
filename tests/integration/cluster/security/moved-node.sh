# A stopped node moves, and starts with new keys. Its data directory and its log still have the former address.
# needs: python3

export KEELFS_TLS=$PWD/cluster/keys/client
authority=cluster/keys/authority
new_address=127.0.0.2:${NODE3#*:}

keelfs cluster kill 3
mkdir new-keys
keelfs invite --authority "$authority" | python3 "$SOURCES/security/unpack_invitation.py" new-keys
keelfs member move 3 "$new_address" --unchecked
served moved --data cluster/node-3 --tls new-keys
soon says "$new_address" keelfs invite --list --authority "$authority" --json

# The former host stands only for the former keys.
keelfs invite --revoke "$NODE3" --authority "$authority"
refused revoked keelfs ls / --tls cluster/keys/node-3
keelfs ls / --tls new-keys

keelfs invite --revoke "$new_address" --authority "$authority"
refused revoked keelfs ls / --tls new-keys
