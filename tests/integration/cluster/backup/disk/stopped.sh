# The files of a killed node are saved from its disk, which stays as it is.
# needs: root

keelfs mkdir /app
echo old | keelfs write /app/file
keelfs snapshot create s
echo new | keelfs write /app/file
keelfs backup --to online.tar
refused 'stop that node' keelfs backup --data cluster/node-1 --to refused.tar
exits_with 73 keelfs backup --data cluster/node-1 --to refused.tar
last=$(echo last | keelfs write /last)
keelfs cluster kill 1

print_disk() {
    find cluster/node-1 -printf '%p %s %T@ %C@\n'
}
print_disk >before
says "the data of node 1 ends at entry" keelfs backup --data cluster/node-1 --to all.tar
has_said "from $(date --utc +%Y)"
print_disk | cmp - before
is last tar -xOf all.tar ./last
test "$(rescue --to all.tar.zst)" -ge "$last"
says intact keelfs verify all.tar all.tar.zst

# It takes a path and a snapshot.
rescue /app | is new tar -xO ./file
rescue /app --snapshot s | is old tar -xO ./file
refused 'the node has s' rescue --snapshot typo --to refused.tar
exits_with 4 rescue /typo --to refused.tar

for wrong in cluster cluster/node-1/log typo online.tar; do
    refused 'no data directory' keelfs backup --data $wrong --to refused.tar
done
test ! -e refused.tar

# The node is none the worse. Its last entries may never have been committed, so no increment continues the archive.
keelfs cluster restart 1
keelfs restore all.tar /copy
is new keelfs read /copy/app/file
refused 'complete backup' keelfs backup --since all.tar --to refused.tar
