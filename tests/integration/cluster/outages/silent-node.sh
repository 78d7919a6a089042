# shellcheck shell=bash disable=SC2154
# One try at a node may take longer than this timeout.
mounted away "$at1,$at2,$at3" -o timeout=8s
exec 3>>away/log
echo before >&3
node=$(node_process 1)

kill -STOP "$node"
echo after >&3 || touch failed
kill -CONT "$node"
test ! -e failed
is $'before\nafter' keelfs read /log
