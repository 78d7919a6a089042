# As in a clone of $SOURCE after `scripts/cluster start`. The build is a link to the tested program, which is no longer in PATH.
# shellcheck shell=bash
export CARGO_TARGET_DIR=$PWD/target
mkdir -p target/release
ln -s "$(command -v keelfs)" target/release/
ln -s "$SOURCE/scripts" .
PATH=${PATH#*:}
target/release/keelfs cluster start &>start.log || cat start.log
