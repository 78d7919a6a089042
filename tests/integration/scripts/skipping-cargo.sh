# Stands in for `cargo test`: it skips a check in each of the three ways, and ends with $EXIT_CODE.
# shellcheck shell=sh

echo 'SKIPPED: only root can (a test)' >&2
echo 'SKIPPED: only root can (an example)' >>"$KEELFS_SKIPPED"
echo 'test nodes::devices ... ignored (needs root)'
# A test with #[ignore] does not count: root would not run it either.
echo 'test long ... ignored, needs Podman'
exit "$EXIT_CODE"
