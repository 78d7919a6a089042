# Functions for the scripts about the samples of earlier releases.
# needs: namespaces python3 xz zstd

FIXTURES=$SOURCES/../../fixtures

# find_samples FILE LEAST: sets SAMPLES to the folders of the releases that have this file. There must be at least LEAST of them.
find_samples() {
    SAMPLES=("$FIXTURES"/releases/*/"$1")
    SAMPLES=("${SAMPLES[@]%/*}")
    [ "${#SAMPLES[@]}" -ge "$2" ]
}

# use_private_network: from now on, `keelfs` runs in a network of its own, because the members of the samples have fixed ports.
use_private_network() {
    private_network
    mkdir private-bin
    printf '#!/usr/bin/env bash\nexec %s"$@"\n' "$(printf '%q ' "${IN_NETWORK[@]}" "$(command -v keelfs)")" >private-bin/keelfs
    chmod +x private-bin/keelfs
    PATH=$PWD/private-bin:$PATH
    export KEELFS_NODES=127.0.0.1:23101,127.0.0.1:23102
}

# unpack ARCHIVE MEMBER…: replaces the directory `stored` with the contents of the archive.
unpack() {
    rm -rf stored
    mkdir stored
    tar --extract --directory stored --file "$@"
}

# shows SAMPLE ARGUMENT…: manifest.py finds no difference to this file of a sample.
shows() {
    python3 "$SOURCES/releases/manifest.py" --expect "$@"
}
