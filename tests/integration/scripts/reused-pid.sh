# The gate does not wait for another process that has got the id of a finished step.
# shellcheck shell=bash

# shellcheck source=scripts/lib/steps.bash
source scripts/lib/steps.bash
trap 'rm -rf "$step_logs"' EXIT
begin early echo 'the output of the step'
wait "${step_groups[early]}"

# This shell stands for the other process: it outlives any wait for it. It is not its own child, so finish fails.
step_groups[early]=$$
finish early || true
