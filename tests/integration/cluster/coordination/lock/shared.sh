# Exits with 42 if a mount gets a shared lock on /l, but no exclusive lock.
# shellcheck shell=sh

set -e
flock --shared --nonblock mnt1/l true
flock --nonblock --conflict-exit-code 42 mnt1/l true
