# Finds the checks that could not run. Sourced by other scripts.
# shellcheck shell=bash

# skipped_checks LOG…: prints a line for each. The first form is that of tests/common/skipping.rs, the second that of tests/posix.
skipped_checks() {
    grep -ahoE 'SKIPPED: .*|test [a-z_0-9:]+ +\.\.\. .*ignored \(.*\)$' "$@" || true
}
