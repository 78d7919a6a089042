# docs/witness.md

for machine in keel1 keel2 keel3; do
    ssh $machine dpkg -i "$MACHINES/keelfs.deb"
done
says 'This machine is node 3, a witness' run_example 1
has_said 'Failures that the cluster survives: 1.'
ssh keel3 'echo hello >/srv/shared/file'
is hello ssh keel1 cat /srv/shared/file
says 'follower (witness)' ssh keel3 keelfs status

# The witness takes part in the ledger of keys.
ssh keel1 keelfs invite unused --witness >invitation
refused 'which stores all data' ssh keel2 keelfs setup --invitation - <invitation
ssh keel1 keelfs invite --revoke unused
says 'keelfs_keys_revoked 1' ssh keel3 keelfs metrics

# Without an invitation, a witness joins again as a witness.
ssh keel3 systemctl stop keelfs
says 'This machine is node 4, a witness' ssh keel3 keelfs setup --rejoin

says 'it copies all data' run_example 3
says keel3 ssh keel1 keelfs member list
no_match witness said

ssh keel3 systemctl stop keelfs
ssh keel1 keelfs invite --witness | ssh keel3 keelfs setup --rejoin --invitation -
ssh keel2 systemctl stop keelfs
says 'voters left: 1' run_example 2
is hello ssh keel1 keelfs read /file
