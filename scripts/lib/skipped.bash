# Finds the checks that could not run. Sourced by other scripts.
# shellcheck shell=bash

# skipped_checks LOG…: prints a line for each. The first form is that of tests/common/skipping.rs, the second that of tests/posix.
skipped_checks() {
    grep -ahoE 'SKIPPED: .*|test [a-z_0-9:]+ +\.\.\. .*ignored \(.*\)$' "$@" || true
}

# sum_up EXIT-CODE LOG…: prints why tests were skipped, and one line for all programs. A test that skipped a part counts as skipped.
sum_up() {
    local line reason passed=0 failed=0 skipped=0
    local -A reasons=() skipping_tests=()
    while read -r line; do
        [[ $line =~ ([0-9]+)\ passed\;\ ([0-9]+)\ failed ]] || continue
        passed=$((passed + BASH_REMATCH[1]))
        failed=$((failed + BASH_REMATCH[2]))
    done < <(grep -ah '^test result: ' "${@:2}")
    while read -r line; do
        if [[ $line =~ ^test\ .*ignored\ \((.*)\)$ ]]; then
            reason=${BASH_REMATCH[1]}
            skipped=$((skipped + 1))
        else
            line=${line#SKIPPED: }
            reason=${line% (*}
            skipping_tests[${line##* (}]=yes
        fi
        reasons[$reason]+=x
    done < <(skipped_checks "${@:2}" | sort -u)
    for reason in "${!reasons[@]}"; do
        say "${#reasons[$reason]} skipped: $reason"
    done
    # The harness has counted these as passed.
    line="$((passed - ${#skipping_tests[@]})) passed, $failed failed, $((skipped + ${#skipping_tests[@]})) skipped"
    [[ $1 == 0 || $failed != 0 ]] || line+=", but a program did not build or finish"
    say "$line"
}
