# needs: root
set_up

# replace NAME ID FLAG…: the machine loses its disk, and gets a new node.
replace() {
    crash "$1"
    rm -r "disk-$1/data"
    write_marked "without-$2"
    keelfs member replace "$2" --data "disk-$1/data" --yes "${@:3}"
    start "$1"
}

refused 'without a majority (1 of 2 voters)' keelfs member remove 2
refused 'without a majority (2 of 4 voters)' keelfs member add "$NODE5" --witness
refused 'without a majority (1 of 3 voters)' keelfs member replace 2 --witness --data unused --yes

# A new node has the kind of the old one.
replace b 2
soon is '1 3w 4' members
stores b old
replace w 3
soon is '1 4 5w' members
lacks w old

replace w 5 --no-witness
soon is '1 4 6' members
stores w old

# The dead data node does not make its successor copy everything.
replace a 1 --witness
soon is '4 6 7w' members
lacks a old

# A learner that has never started is replaced too.
keelfs member add "$NODE5" --learner
keelfs member replace 8 --data disk-x/data --yes
start x
soon is '4 6 7w 9' members
keelfs member remove 9

# A lost data node leaves together with the witness.
crash w
write_marked last
refused 'only 1 answer' keelfs member remove 7
says 'voters left: 1' keelfs member remove 6 7
soon grep "has been removed" a.log
write_marked alone
are_intact old without-* last alone
