# Runs the steps of a long check, in sequence or in parallel, and measures how long each takes. Sourced by other scripts.
# shellcheck shell=bash

# A step that takes longer fails.
step_limit=1h
step_logs=$(mktemp -d)
step_names=()
declare -A step_groups=()

# begin STEP COMMAND…: starts a step in the background.
begin() {
    local name=$1
    shift
    echo "--- $name, after $SECONDS s: $*" >&2
    step_names+=("$name")
    # finish must find the file even if the step has not written to it yet.
    : >"$step_logs/$name"
    # A process group of its own, so that end_steps can end it.
    set -m
    run_step "$name" "$@" >>"$step_logs/$name" 2>&1 </dev/null &
    set +m
    step_groups[$name]=$!
}

run_step() {
    local name=$1 begun=$SECONDS ended=0
    shift
    trap - EXIT
    timeout --foreground -k 10 "$step_limit" "$@" || ended=$?
    echo "$begun $((SECONDS - begun)) $ended" >"$step_logs/$name.outcome"
    return "$ended"
}

# finish STEP…: shows the output of each step until it has ended. False if one has failed. Ignores steps that have not begun.
finish() {
    local name failed=0
    for name; do
        [ -n "${step_groups[$name]-}" ] || continue
        echo "--- output of $name:" >&2
        # If the step has ended long ago, its process id may belong to another process by now, for which tail would wait.
        if [ -s "$step_logs/$name.outcome" ]; then
            cat "$step_logs/$name" >&2
        else
            tail -n +1 -s 0.2 -f --pid="${step_groups[$name]}" "$step_logs/$name" >&2
        fi
        wait "${step_groups[$name]}" || failed=1
    done
    return $failed
}

# step STEP COMMAND…: runs a step to its end. False if it has failed.
step() {
    begin "$@"
    finish "$1"
}

# has_passed STEP: false also for a step that still runs, or was killed.
has_passed() {
    local ended
    read -r _ _ ended 2>/dev/null <"$step_logs/$1.outcome" && [ "$ended" = 0 ]
}

# Ends the steps that still run, and prints how long each took, and where tests have failed.
end_steps() {
    local name begun took ended
    printf '%-14s %8s %8s\n' STEP 'AFTER s' 'TOOK s' >&2
    for name in "${step_names[@]}"; do
        if read -r begun took ended 2>/dev/null <"$step_logs/$name.outcome"; then
            [ "$ended" = 0 ] && ended= || ended="  FAILED, exit code $ended"
            printf '%-14s %8s %8s%s\n' "$name" "$begun" "$took" "$ended" >&2
            # The cause may stand thousands of lines above.
            [ -z "$ended" ] || grep -a -m 5 -A 12 ' panicked at ' "$step_logs/$name" | cut -c 1-300 >&2 || true
        else
            printf '%-14s did not finish\n' "$name" >&2
        fi
        kill -- "-${step_groups[$name]}" 2>/dev/null || true
    done
    rm -rf "$step_logs"
}
