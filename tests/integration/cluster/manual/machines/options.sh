# shellcheck shell=bash
# shellcheck disable=SC2029 # the commands for ssh are put together here
# docs/known-problems.md, "The mount options differ".

# follow_advice MACHINE
follow_advice() {
    local advice
    advice=$(grep -m 1 -o 'keelfs setup -[^`]*remount' said)
    says remounted ssh "$1" "$advice"
}

for machine in keel1 keel2 keel3 keel4; do
    ssh $machine dpkg -i "$PWD/keelfs.deb"
done

# No program has used the first mount, so only the invitation tells its options. A choice against an option is no difference.
ssh keel1 keelfs setup -o write-behind,notify
ssh keel1 keelfs invite | says 'node 2' ssh keel2 keelfs setup --invitation - -o consistency=local
no_match 'other machines' said
refused 'edit that file' ssh keel2 keelfs setup -o write-behind
ssh keel1 keelfs invite --client | says 'other machines mount with write-behind.' ssh keel4 keelfs setup --invitation -
no_match write-behind keel4/etc/fstab
follow_advice keel4
grep -F 'keys,write-behind 0 0' keel4/etc/fstab
for machine in keel1 keel2 keel4; do
    ssh $machine touch /srv/shared/file
done
says keel4 ssh keel1 keelfs sessions
says leader ssh keel1 keelfs status
no_match differ said

# The inviting machine is no host of containers, but another machine is.
ssh keel4 'keelfs setup --containers && keelfs remount && touch /srv/shared/file'
says 'keel1 lacks snapshots=root,hard,restart' ssh keel1 keelfs status
ssh keel1 keelfs invite | says 'mount with write-behind,snapshots=root,hard,restart.' ssh keel3 keelfs setup --invitation -
follow_advice keel3
test -e keel3/etc/keelfs/containers
ssh keel3 touch /srv/shared/file
says 'keel1 lacks' ssh keel1 keelfs status
no_match 'keel3 lacks' said

# With three nodes, the node has restarted beside the old mount, and that same process has made the new mount.
steps=$(grep -oE 'is mounted already|was unmounted|stays mounted|mounting /srv' keel3/lib/keelfs.log | paste -s -d ,)
[[ $steps = *'is mounted already,was unmounted,mounting /srv' ]]
