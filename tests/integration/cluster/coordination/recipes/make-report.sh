# Takes long enough for the other machines to try the same job.
# shellcheck shell=sh
hostname >>"$MACHINES/reports"
sleep 1
