# docs/step-by-step.md: a later node joins as the first nodes did.
# shellcheck shell=sh
# shellcheck disable=SC2029 # the commands for ssh are put together here
scp keelfs.deb keel4:
ssh keel4 dpkg -i keelfs.deb
keelfs keys node authority node-4
scp -rp node-4 keel4:/etc/keelfs/keys
ssh keel4 keelfs join --node "$KEELFS_NODES" --tls /etc/keelfs/keys
ssh keel4 systemctl enable --now keelfs
keelfs member list
