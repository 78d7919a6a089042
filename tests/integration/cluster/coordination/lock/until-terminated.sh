# Prints `begun`, and exits with 9 at SIGTERM.
# shellcheck shell=sh

trap 'exit 9' TERM
echo begun
sleep 600 &
wait
