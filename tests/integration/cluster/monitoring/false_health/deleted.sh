# Files of a running node disappear, or are emptied.

data=$PWD/cluster/node-3
echo precious | keelfs write /file
keelfs status --wait

for file in "$data"{,/log,/identity.toml,/incarnation} "$data"/log/*.seg; do
    mv "$file" away
    refused "node 3: it may not start again, because $file " keelfs status --check
    has_said 'the next failure of a node stops the cluster'
    no_match 'delete files' said
    mv away "$file"
    soon says 'healthy; 1 more node may fail' keelfs status --check
done

for file in "$data"/{identity.toml,incarnation}; do
    cp "$file" away
    for content in '' '\0377'; do
        printf %b "$content" >"$file"
        refused "node 3: it may not start again, because cannot use $file" keelfs status --check
    done
    cp away "$file"
    soon says 'healthy; 1 more node may fail' keelfs status --check
done

grep -q 'complete and usable again' "$data.log"

# The node notices by itself.
truncate --size 0 "$data.log"
rm "$data"/log/*.seg
soon grep 'may not start again, because .*seg ' "$data.log"
exits_with 5 keelfs status --wait 0
refused 'node 3: it may not start again' keelfs doctor
refused 'with missing files: node 3' keelfs check
refused 'with missing files: node 3' keelfs check --repair
refused 'node 3 may not start again' keelfs member remove 2
is 1 grep -c 'may not start again, because' "$data.log"
keelfs member remove 3
