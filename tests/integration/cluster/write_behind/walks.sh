# When a program walks a tree, the mount borrows files ahead of the program, but none outside that tree.
# needs: root mounts

# Three trees lie side by side. The file `foreign` lists the inodes of the two that are not walked.
mkdir -p source/{first,walked,neighbour}/{1..4}/{1..10}
for directory in source/*/*/*; do
    touch "$directory"/{1..10}
done
tar -cf tree.tar -C source .
keelfs restore tree.tar /top
find mnt1/top/{first,neighbour} -printf '%i\n' >foreign

# chown and rm walk the third tree.
mounted behind "$NODE1" -o write-behind
ls behind/top
chown -R 33 behind/top/walked
is '' find mnt1/top/walked ! -uid 33
rm -r behind/top/walked
is $'first\nneighbour' ls mnt1/top
unmounted behind

# Each line of the file `grants` lists the inodes that the mount has borrowed at once.
keelfs cluster stop
keelfs log cluster/node-1 --json >entries
grep -oP '"Grant":\{[^}]*"inodes":\[\K[0-9,]*' entries >grants

# Some grant has served more than three directories, and none has left the tree.
test -s grants
note_count 'grants for several directories' "$(awk -F, 'NF > 40' grants | wc -l)" 1 50
no_match -wFf foreign grants
