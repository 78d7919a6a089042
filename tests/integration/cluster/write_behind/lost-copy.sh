# The manual's recipes "copy, sync, delete" keep the original if the queued copy is lost, with the commands of each toolbox.
# The test sets $WITH_KEELFS and $WITH_DD to these recipes, with $MOUNT instead of /srv/shared.
# needs: mounts pgrep coreutils busybox

# for_each_run FUNCTION: calls the function with each toolbox and each recipe.
for_each_run() {
    local toolbox recipe
    for toolbox in "${TOOLBOXES[@]}"; do
        for recipe in WITH_KEELFS WITH_DD; do
            "$1" "$toolbox" "$recipe"
        done
    done
}

# follow TOOLBOX RECIPE: runs the recipe without `set -e`, as a terminal does. Each run has a local directory, and one in the mount.
follow() (
    export MOUNT=/dev/fd/3/$1-$2
    mkdir -p "$1-$2"
    cd "$1-$2" || exit
    with_toolbox "$1" sh -xc "${!2}" 2>trace
)

create_directory() {
    mkdir -p "/dev/fd/3/$1-$2/results"
}

moves_the_file() {
    follow "$@"
    test ! -e "$1-$2/result"
    seq 1000 | cmp - "mnt1/kept/$1-$2/results/result"
}

start() {
    local -A exit_codes=([WITH_KEELFS]=5 [WITH_DD]=1)
    exits_with "${exit_codes[$2]}" follow "$@" &
    runs+=($!)
}

# The copy has succeeded, so it is the sync that has saved the original.
keeps_the_original() {
    cat "$1-$2/trace" >&2
    seq 1000 | cmp - "$1-$2/result"
    grep -E '^\+ (keelfs sync|dd) ' "$1-$2/trace"
}

mounted behind "$NODE1" -o write-behind=1min,soft,timeout=5s

mkdir behind/kept
exec 3<behind/kept
for_each_run create_directory
for_each_run moves_the_file

# A busy mount borrows the directories that it creates. No mount can borrow the root, so a path from there would need the node.
start_writer behind/d
mkdir behind/d/lost
exec 3<behind/d/lost
for_each_run create_directory

# The node dies, so the copies stay in the queue. The writer runs until then, because an idle mount returns its directories.
keelfs cluster kill 1
touch stop
runs=()
for_each_run start
for run in "${runs[@]}"; do
    wait "$run" || echo "a recipe has not failed" >>failures
done

# The queue dies with the mount.
kill -KILL "$(mount_process behind)"
for_each_run keeps_the_original
test ! -e failures
