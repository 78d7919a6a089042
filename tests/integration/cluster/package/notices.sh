# shellcheck shell=sh
# The package contains the license notices of all that is linked into the program.
dpkg -i keelfs.deb
notices=/usr/share/doc/keelfs/notices.txt
grep "^== Rust's standard library" $notices
grep 'Copyright .* Tokio Contributors' $notices
# A crate that calls its file LICENCE.md, and a crate without any such file.
grep 'Mozilla Public License' $notices
grep 'Databend Authors' $notices
# The C code in zstd-sys and ring.
grep -x -e '-- zstd/LICENSE' $notices
grep -x -e '-- third_party/fiat/LICENSE' $notices
grep 'Copyright .* The OpenSSL Project Authors' $notices

# These crates serve only the tests, the build, or another operating system.
if grep -E '^== (proptest|cc|serde_derive|windows-sys) ' $notices; then
    exit 1
fi
