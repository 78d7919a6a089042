# shellcheck shell=bash disable=SC2154

mkdir -p source/{first,walked,neighbour}/{1..4}/{1..10}
for directory in source/*/*/*; do
    touch "$directory"/{1..10}
done
tar -cf tree.tar -C source .
keelfs restore tree.tar /top
find mnt1/top/{first,neighbour} -printf '%i\n' >foreign

mounted behind "$at1" -o write-behind
ls behind/top
chown -R 33 behind/top/walked
is '' find mnt1/top/walked ! -uid 33
rm -r behind/top/walked
is $'first\nneighbour' ls mnt1/top
keelfs umount behind

keelfs cluster stop
keelfs log cluster/node-1 --json >entries
grep -oP '"Grant":\{[^}]*"inodes":\[\K[0-9,]*' entries >grants
# Some grant has served more than three directories, and none has left the tree.
awk -F, 'NF > 40' grants | grep -c .
no_match -wFf foreign grants
