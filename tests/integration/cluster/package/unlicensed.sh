# shellcheck shell=sh
# Runs scripts/lib/collect-notices of $SOURCE with a cargo that lists one dependency. That dependency has only an empty license file.
mkdir -p bin registry/src/mock/bare-1.0.0
touch registry/src/mock/bare-1.0.0/LICENSE
cat >bin/cargo <<'CARGO'
#!/bin/sh
[ "$1" != --version ] || exec echo cargo 99.0.0
echo 'bare v1.0.0|MIT|'
CARGO
chmod +x bin/cargo
PATH=$PWD/bin:$PATH CARGO_HOME=$PWD "$SOURCE/scripts/lib/collect-notices" --no-install x86_64-unknown-linux-gnu
