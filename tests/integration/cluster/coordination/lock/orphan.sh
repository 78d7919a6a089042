# Ends at once, and leaves a child behind. The child creates the file `held` if /l is still locked half a second later.
# shellcheck shell=sh

{
    sleep 0.5
    if ! flock --nonblock mnt1/l true; then
        touch held
    fi
} &
