# shellcheck shell=bash disable=SC2154
mounted away "$at1,$at2,$at3" -o write-behind
mount=$(process away)
mapfile -t nodes < <(node_process)
holding away/d

kill -TERM "${nodes[@]}"
for node in "${nodes[@]}"; do
    soon test ! -e "/proc/$node/fd/0"
done
kill -KILL "$mount"
wait "$writer" || true

keelfs cluster start
keelfs sessions >listed
if grep BORROWED listed; then
    exit 1
fi
keelfs read /d/log >kept
cmp --bytes "$(wc -c <completed)" completed kept
