# A trial cluster never answers for the cluster of this machine, nor the reverse.
# needs: root namespaces mounts

# This prefix runs a command without KEELFS_NODES, and with the directory `etc` as /etc. A function would add its trace to `said`.
# shellcheck disable=SC2016 # for the inner shell
on_machine=(env -u KEELFS_NODES unshare --mount sh -c 'mount --bind "$0" /etc && exec "$@"' "$PWD/etc")

# follow_advice WHICH COMMAND…: runs the command with the flag that the last error has named for that cluster.
follow_advice() {
    local flag
    read -r -a flag < <(grep -oP "[^\`]+(?=\` for $1)" said)
    "${@:2}" "${flag[@]}"
}

# The package is installed, but the machine is not set up.
mkdir -p etc/keelfs elsewhere
echo "data = \"$PWD/own\"" >etc/keelfs/keelfs.toml
touch mnt1/of-trial
is of-trial "${on_machine[@]}" keelfs ls /

keelfs init --data own --address "$NODE2"
served own --data own
soon "${on_machine[@]}" env -C elsewhere keelfs write /real /dev/null
mounted shared "$NODE2"

# check_choices DIRECTORY WHICH: in this directory, the trial cluster is the second choice, under the description WHICH.
check_choices() {
    local list=("${on_machine[@]}" env -C "$1" keelfs ls /)
    refused 'two clusters could be meant' "${list[@]}"
    is real follow_advice 'the cluster of this machine' "${list[@]}"
    is of-trial follow_advice "$2" "${list[@]}"
}

check_machine() {
    check_choices . 'the trial'
    check_choices mnt1 'the cluster of /'

    # These commands leave no doubt.
    is real "${on_machine[@]}" env -C shared keelfs ls /
    is of-trial "${on_machine[@]}" keelfs ls mnt1
    says leader "${on_machine[@]}" keelfs cluster status
}
check_machine

# A client knows only the nodes of its cluster.
echo "data = \"$PWD/none\"" >etc/keelfs/keelfs.toml
echo "$NODE2" >etc/keelfs/nodes
check_machine

# A trial cluster that is stopped could be meant too.
keelfs cluster stop
refused 'two clusters' "${on_machine[@]}" keelfs backup --to all.tar
