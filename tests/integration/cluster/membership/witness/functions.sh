# A cluster of the data nodes a and b, and the witness w. Their ids are 1, 2 and 3, and their data is in disk-NAME/data.
# needs: mounts python3

declare -A address=([a]=$NODE2 [b]=$NODE3 [w]=$NODE4 [c]=$NODE5) process=()
# Clients name the witness first, as those on its machine do.
export KEELFS_NODES=$NODE4,$NODE2,$NODE3
mkdir disk-{a,b,w}
trap 'end_mounts_and_processes; umount --quiet --lazy disk-* || true' EXIT

# start NAME…
start() {
    local name
    for name; do
        served "$name" --data "disk-$name/data"
        process[$name]=$!
    done
}

# crash NAME…
crash() {
    local name
    for name; do
        kill -KILL "${process[$name]}"
        wait "${process[$name]}" || true
    done
}

# add_node NAME FLAG…
add_node() {
    keelfs join --data "disk-$1/data" --address "${address[$1]}" "${@:2}"
    start "$1"
}

# Prints the ids of the members. A witness has a "w", and a learner a "?".
members() {
    keelfs member list | awk 'NR > 1 { print $1 (/witness/ ? "w" : "") (/learner/ ? "?" : "") }' | xargs
}

# field NAME KEY: prints this field of the node's status.
field() {
    keelfs status --json | python3 -c '
import json, sys
print(next(node[sys.argv[2]] for node in json.load(sys.stdin) if node["host"] == sys.argv[1]))' "${address[$1]}" "$2"
}

# has_reached NAME KEY INDEX
has_reached() {
    [ "$(field "$1" "$2")" -ge "$3" ]
}

# write_marked FILE: writes a local file, and its copy on the mount. The middle of the file has a mark.
write_marked() {
    { head -c 200K /dev/urandom && echo "mark of $1." && head -c 200K /dev/urandom; } >"$1"
    dd if="$1" of="mnt/$1" bs=1M conv=fsync
}

# stores NAME FILE: the disk of the node has the mark.
stores() {
    local code
    # grep ends with 2 if the node renames or removes a file during the search.
    for _ in {1..10}; do
        code=0
        grep -rqF "mark of $2." "disk-$1/data/log" || code=$?
        [ "$code" = 2 ] || break
    done
    return "$code"
}

# lacks NAME FILE
lacks() {
    exits_with 1 stores "$@"
}

# purge_on NAME: writes so much that the node removes the earlier entries from its log, and begins another segment.
purge_on() {
    local last
    last=$(field "$1" last_log)
    dd if=/dev/zero of=mnt/filler bs=512K count=160
    rm mnt/filler
    soon has_reached "$1" purged "$last"
}

# are_intact FILE…: read from a node, because the mount has a cache.
are_intact() {
    local file
    for file; do
        keelfs read "/$file" --timeout 2m | cmp - "$file"
    done
}

form_cluster() {
    keelfs init --data disk-a/data --address "$NODE2"
    start a
    soon is 1 members
    refused 'first add a data node' keelfs member add "$NODE4" --witness
    add_node b
    add_node w --witness
    soon is '1 2 3w' members
}

# set_up OPTION…: creates the cluster, with a mount, and with the file `old`, which the witness has freed.
set_up() {
    form_cluster
    mounted mnt "$NODE4" -o timeout=2min "$@"
    write_marked old
    soon stores w old
    purge_on w
    soon lacks w old
}

