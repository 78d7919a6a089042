# Runs stubborn.sh in another process group, which `timeout` creates.
# shellcheck shell=sh

timeout 600 sh "$SOURCES/coordination/lock/stubborn.sh"
# A shell may replace itself with its last command, so that must not be `timeout`.
true
