# A command says so if ./cluster hides the cluster of this machine, and only then.
# needs: root namespaces

# This prefix runs a command without KEELFS_NODES, and with the directory `etc` as /etc. A function would add its trace to `said`.
# shellcheck disable=SC2016 # for the inner shell
on_machine=(env -u KEELFS_NODES unshare --mount sh -c 'mount --bind "$0" /etc && exec "$@"' "$PWD/etc")
warning='uses the trial cluster in ./cluster'

# The package is installed, but the machine is not set up.
mkdir -p etc/keelfs elsewhere
echo "data = \"$PWD/own\"" >etc/keelfs/keelfs.toml
"${on_machine[@]}" keelfs ls / 2>said
is '' cat said

keelfs init --data own --address "$NODE2"
served own --data own
says "$warning" "${on_machine[@]}" keelfs ls /
"${on_machine[@]}" keelfs status --wait 5m 2>said
is 1 grep -cF "$warning" said

# These commands leave no doubt.
"${on_machine[@]}" keelfs ls / --dir cluster 2>said
is '' cat said
soon "${on_machine[@]}" env -C elsewhere keelfs ls /
"${on_machine[@]}" env -C elsewhere keelfs ls / 2>said
is '' cat said

keelfs cluster stop
refused "$warning" "${on_machine[@]}" keelfs invite --list --timeout 1s
