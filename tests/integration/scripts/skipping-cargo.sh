# Stands in for `cargo test`: it skips a check in each of the three ways, and ends with $EXIT_CODE.
# shellcheck shell=sh

echo 'SKIPPED: only root can (a test)' >&2
echo 'SKIPPED: only root can (an example)' >>"$KEELFS_SKIPPED"
echo 'test nodes::devices ... ignored (needs root)'
# A test with #[ignore] does not count: root would not run it either.
echo 'test long ... ignored, needs Podman'
echo 'test result: ok. 10 passed; 0 failed; 2 ignored'
echo 'test result: ok. 5 passed; 0 failed; 0 ignored'
exit "$EXIT_CODE"
