set_up

leads() {
    keelfs member list | grep "^$1 .* leader"
}

# The second command finds its node in the lead already.
for node in 1 1 2 1; do
    says "node $node leads" keelfs member lead $node
    leads $node
done

refused 'node 3 is a witness' keelfs member lead 3
refused 'is not a member' keelfs member lead 9
add_node c --learner
refused 'node 4 has no vote' keelfs member lead 4
crash b
refused 'cannot make node 2 the leader: it does not respond' keelfs member lead 2
leads 1
