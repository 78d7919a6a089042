# A typo in cluster.toml is refused with its line, and costs no setting.

sed '/^mount_options/d' cluster/cluster.toml >original
for typo in 'mount-options = ["ro"]' 'mount_options = "ro"' 'mount_options = [ro]'; do
    sed "2a $typo" original >mistyped
    cp mistyped cluster/cluster.toml
    for command in start status stop; do
        refused 'cluster.toml: line 3: ' keelfs cluster "$command"
        has_said 'Correct the file'
    done
    cmp mistyped cluster/cluster.toml
done

cp original cluster/cluster.toml
keelfs cluster status
