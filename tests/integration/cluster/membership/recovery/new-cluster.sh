# A new cluster has all features at once, although one of its three founding nodes never starts.
# needs: root mounts

for node in 1 2; do
    keelfs init --data "node-$node" --cluster 6f1c0fd0-6a3b-4c46-9f3c-0123456789ab --node "$node" \
        --member 1="$NODE2" --member 2="$NODE3" --member 3="$NODE4"
    served "node-$node" --data "node-$node"
done

# Quotas need a later format than the first.
mounted new "$NODE3"
set_attribute quota 1G new
says '; format ' keelfs status --node "$NODE2"
