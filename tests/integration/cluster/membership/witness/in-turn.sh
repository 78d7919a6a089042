# needs: root
set_up

# A client that knows only the witness reads from a data node. Neither reading nor a repair brings old data back.
KEELFS_NODES=$NODE4 are_intact old
keelfs check --repair
lacks w old
says 'follower (witness)' keelfs top

# Any one node is down.
for name in a b w; do
    crash $name
    write_marked without-$name
    are_intact old without-$name
    start $name
    soon is 0 field $name lag
done

# One data node is down during a change, and the other one fails before it returns.
crash b
write_marked missed-by-b
purge_on w
says 'node 3 is a witness, and keeps' keelfs status
has_said 'for node 2'
crash a
start b
are_intact old missed-by-b
grep 'installed a snapshot' b.log
write_marked after
soon is leader field b role
start a

# The witness is down during a change, and returns when a data node has failed.
crash w
write_marked missed-by-w
purge_on a
crash b
start w
write_marked last
are_intact old missed-by-w last
grep 'installed a snapshot' w.log
lacks w old

# All are killed, and any two return.
start b
crash a b w
for pair in 'b w' 'a b' 'a w'; do
    read -r first second <<<"$pair"
    start "$first" "$second"
    write_marked "on-$first-$second"
    are_intact old without-* missed-by-* after last on-*
    crash "$first" "$second"
done
start a b w
soon lacks w missed-by-b
soon keelfs check
