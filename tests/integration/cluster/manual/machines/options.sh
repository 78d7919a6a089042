# shellcheck shell=bash
# shellcheck disable=SC2029 # the commands for ssh are put together here
# docs/setup.md, "Flags of setup".

# has_options MACHINE LIST: the settings of a node have exactly these options.
has_options() {
    is "options = [$2]" grep '^options' "$1/etc/keelfs/keelfs.toml"
}

for machine in keel1 keel2 keel3 keel4; do
    ssh $machine dpkg -i "$PWD/keelfs.deb"
done

# Containers get no write-behind, but an offer of it.
says 'a crash can lose' ssh keel1 keelfs setup --containers -o notify,memory=64M,snapshots=root
has_options keel1 '"notify", "memory=64M", "snapshots=root", "restart"'
offer=$(grep -o 'keelfs setup -o[^`]*' said)
says remounted ssh keel1 "$offer"
has_options keel1 '"notify", "memory=64M", "snapshots=root", "restart", "write-behind"'

# An invitation carries the options that suit every machine, and open nothing to its users.
ssh keel1 keelfs invite --client | says 'from the invitation: notify,restart,write-behind.' ssh keel4 keelfs setup --invitation -
no_match 'a crash can lose' said
grep -F 'keys,notify,restart,write-behind 0 0' keel4/etc/fstab

# The choices of the new machine come first.
ssh keel1 keelfs invite | says 'node 2' ssh keel2 keelfs setup --invitation - -o consistency=local,norestart
has_options keel2 '"consistency=local", "norestart", "notify"'
refused 'edit that file' ssh keel2 keelfs setup -o write-behind
ssh keel1 keelfs invite | ssh keel3 keelfs setup --invitation - -o defaults
has_options keel3 '"defaults", "restart"'

# Machines that are set up keep their options.
ssh keel1 keelfs setup --containers -o pages
ssh keel1 keelfs invite | ssh keel2 keelfs setup --invitation -
has_options keel1 '"notify", "memory=64M", "snapshots=root", "restart", "write-behind", "pages"'
has_options keel2 '"consistency=local", "norestart", "notify"'

says remounted ssh keel3 'keelfs setup -o write-behind && keelfs remount'
# With three nodes, the node has restarted beside the old mount, and that same process has made the new mount.
steps=$(grep -oE 'is mounted already|was unmounted|stays mounted|mounting /srv' keel3/lib/keelfs.log | paste -s -d ,)
[[ $steps = *'is mounted already,was unmounted,mounting /srv' ]]
