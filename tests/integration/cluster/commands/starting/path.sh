# After a start, scripts/cluster says how to run keelfs, unless a program reads its output. Its build is left out here.

mkdir -p scripts/lib "Ann's target/release"
cp "$SOURCES/../../../scripts/cluster" scripts/
{
    printf 'source %q\n' "$SOURCES/../../../scripts/lib/needs.bash"
    printf '%s() { :; }\n' install_needed have_cargo build_quick
} >scripts/lib/needs.bash
export CARGO_TARGET_DIR="$PWD/Ann's target"
mv bin/keelfs "$CARGO_TARGET_DIR/release/"

says '"role"' scripts/cluster start --json
no_match PATH said
says 'export PATH=' scripts/cluster start
follow 'use the command keelfs'
is "$CARGO_TARGET_DIR/release/keelfs" command -v keelfs
says leader scripts/cluster start
no_match PATH said
