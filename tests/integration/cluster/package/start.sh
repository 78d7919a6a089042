# shellcheck shell=sh
# Starts a cluster of one node.
keelfs keys create authority
keelfs keys node authority /etc/keelfs/keys
keelfs init >advice
grep -F 'systemctl enable --now keelfs' advice
systemctl enable --now keelfs
