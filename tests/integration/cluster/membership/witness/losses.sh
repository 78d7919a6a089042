# needs: root mounts
set_up

# One data node is down, and old data on the other one is damaged. The first node has an intact copy when it returns.
crash a b
IFS=: read -r segment offset _ < <(grep -rabo 'mark of old' disk-a/data/log)
printf X | dd of="$segment" bs=1 seek="$offset" conv=notrunc
start a
mounted fresh "$NODE2"
refused 'Input/output error' cmp fresh/old old
says 'not repaired: 1, in /old' keelfs status

# After a restart, only the copy for a new node meets the damage. The wait for that node uses up the time of the check.
crash a
start a
add_node c --learner
soon says 'not repaired: 1, in /old' keelfs status
refused 'node 1, in /old. A node that is down may have an intact copy' keelfs check --repair --timeout 3s
crash c
keelfs member remove 4
start b
soon cmp fresh/old old
# That read may have succeeded before the damaged copy was repaired.
soon keelfs check --repair
soon says healthy keelfs status

# One data node is lost, but the other one and the witness need no recovery.
crash b
write_marked missed-by-b
keelfs backup / --to saved.tar
unmounted fresh
unmounted mnt
crash a
refused 'has a majority with this node' keelfs recover --data disk-b/data --yes
has_said 'stop the witness'

# Both data nodes are lost. The witness does not pretend to have the files.
crash w
refused 'is a witness, which lacks' keelfs recover --data disk-w/data --yes
has_said 'restore a backup'
refused 'is a witness, which lacks' keelfs backup / --data disk-w/data --to partial.tar
test ! -e partial.tar

# One data node and the witness are lost. The other node lacks what it has missed, which a backup has.
keelfs recover --data disk-b/data --yes
start b
soon is 2 members
are_intact old
refused missed-by-b keelfs read /missed-by-b
keelfs restore saved.tar /restored
keelfs read /restored/missed-by-b | cmp - missed-by-b
