# A node reads the keelfs.toml of each package, and gets as far as its data directory, which is missing.

find_samples keelfs.toml 10
keelfs keys create authority
keelfs keys node authority keys

# serve_with FILE: the flags replace the paths of the package.
serve_with() {
    keelfs serve --config "$1" --data missing --tls keys --mount mnt
}

for sample in "${SAMPLES[@]}"; do
    refused 'keelfs init' serve_with "$sample/keelfs.toml"
done

# An unknown setting ends the node before that.
echo 'unheard-of = 1' >unknown.toml
refused unheard-of serve_with unknown.toml
no_match 'keelfs init' said
