# Stands in for `sleep 60`, and fails for any other time.
# shellcheck shell=sh

[ "$1" = 60 ] || exit 1
exec /bin/sleep 0.1
