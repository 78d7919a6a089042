# The subcommands of a node take its data directory, keys and address from --config.

# settings DATA ADDRESS: prints the settings of a node.
settings() {
    printf 'data = "%s"\n' "$PWD/$1"
    printf 'tls = "%s"\n' "$PWD/keys"
    printf 'listen = "%s"\n' "$2"
}

second_is_voter() {
    keelfs member list --node "$NODE2" --tls keys | grep -E "$NODE3 +voter"
}

keelfs keys create authority
keelfs keys node authority keys
settings first-data "$NODE2" >first.toml
echo "cs733-listen = \"localhost:${NODE4#*:}\"" >>first.toml
echo 'insecure-no-tls = true' >>first.toml
settings second-data "$NODE3" >second.toml

# `init`, `join` and `serve` make a cluster of two nodes.
says 'keelfs serve --config first.toml' keelfs init --config first.toml
served first --config first.toml
first=$!
keelfs join --config second.toml --node "$NODE2"
served second --config second.toml
grep 'cs733 protocol checks neither certificates nor permissions' first.log
soon second_is_voter

# `doctor` examines the keys and the data, whatever else it finds on this machine.
keelfs doctor --config second.toml --node "$NODE2" >findings || true
grep "in $PWD/keys is valid.*its key is private" findings
grep "$PWD/second-data" findings

# `leave` and `recover` find their node.
keelfs leave --config second.toml
kill "$first"
wait "$first"
says 'node 1 of' keelfs recover --config first.toml --dry-run

# A key with a passphrase is refused with the reason.
printf -- '-----BEGIN ENCRYPTED PRIVATE KEY-----\nAAAA\n-----END ENCRYPTED PRIVATE KEY-----\n' >keys/key.pem
refused 'key.pem is encrypted' keelfs serve --config first.toml
