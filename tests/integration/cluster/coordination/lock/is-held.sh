# Prints `held` if the file that is now at /l is locked.
# shellcheck shell=sh

if ! flock --nonblock mnt1/l true; then
    echo held
fi
