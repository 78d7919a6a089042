# A relative mount point in cluster.toml begins at the directory of that file, wherever a command runs.

echo hello >mnt1/note
keelfs cluster stop
sed -i 's|^mount = .*|mount = "../new/mnt"|' cluster/cluster.toml
mkdir -p some/where

says "mounted at $(pwd -P)/new/mnt " env -C some/where keelfs cluster start --dir ../../cluster
is hello cat new/mnt/note
keelfs cluster stop
test ! -e new/mnt/note
