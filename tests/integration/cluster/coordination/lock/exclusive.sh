# Prints its input, and exits with 42 if a mount cannot even get a shared lock on /l.
# shellcheck shell=sh

cat
flock --shared --nonblock --conflict-exit-code 42 mnt1/l true
