# What this machine can bear. In a container, nproc and /proc/meminfo describe the host, so the limits of the cgroup count too.
# Sourced by needs.bash.
# shellcheck shell=bash

# Tests put a copy of /proc and /sys here.
system_root=

# least NUMBER…
least() {
    printf '%s\n' "$@" | sort -n | sed -n 1p
}

# cgroups CONTROLLER: prints the directory of this process's cgroup and of all above it, for both versions of cgroups.
cgroups() {
    local controllers path top
    [ -r "$system_root/proc/self/cgroup" ] || return 0
    while IFS=: read -r _ controllers path; do
        [[ -z $controllers || ,$controllers, == *",$1,"* ]] || continue
        top=$system_root/sys/fs/cgroup${controllers:+/$1}
        while [[ $path == /?* ]]; do
            echo "$top$path"
            path=${path%/*}
        done
        echo "$top"
    done <"$system_root/proc/self/cgroup"
}

usable_processors() {
    local group limit counts
    # nproc would print the value of these variables.
    counts=("$(env -u OMP_NUM_THREADS -u OMP_THREAD_LIMIT nproc)")
    while read -r group; do
        limit=$(cat "$group"/cpu.{max,cfs_quota_us,cfs_period_us} 2>/dev/null || true)
        if [[ $limit =~ ^([0-9]+)[[:space:]]([0-9]+)$ ]]; then
            counts+=($((BASH_REMATCH[1] / BASH_REMATCH[2])))
        fi
    done < <(cgroups cpu)
    at_least_one "$(least "${counts[@]}")"
}

usable_memory_mib() {
    local group limit available_kib sizes
    available_kib=$(sed -n 's/^MemAvailable: *\([0-9]*\) kB/\1/p' "$system_root/proc/meminfo")
    sizes=($((available_kib >> 10)))
    while read -r group; do
        while read -r limit; do
            [ "$limit" = max ] || sizes+=($((limit >> 20)))
        done < <(cat "$group"/memory.{max,high,limit_in_bytes} 2>/dev/null)
    done < <(cgroups memory)
    least "${sizes[@]}"
}

# free_mib DIRECTORY
free_mib() {
    echo $(($(stat --file-system --format '%a * %S' "$1") >> 20))
}

at_least_one() {
    echo $(($1 > 1 ? $1 : 1))
}

# Prints how many compilers may run at once.
build_jobs() {
    local compiler_mib=1500
    at_least_one "$(least "$(usable_processors)" $(($(usable_memory_mib) / compiler_mib)))"
}

# test_nodes DIRECTORY: prints how many nodes the tests may run at once, with their data in this directory.
test_nodes() {
    # A node allocates 193 MiB of disk at its start. The sizes include its share of the test's files, mounts and programs.
    local disk_mib=300 memory_mib=250 per_processor=7 most=16
    local by_processors=$(($(usable_processors) * per_processor))
    local by_memory=$(($(usable_memory_mib) / memory_mib))
    # With less than 1 GiB free, nodes begin to save space.
    local by_disk=$((($(free_mib "$1") - 1024) / disk_mib))
    at_least_one "$(least $most $by_processors $by_memory $by_disk)"
}

is_open_to_all() {
    local path
    path=$(readlink -f "$1")
    while [[ $path == /?* ]]; do
        [[ $(stat --format %A "$path") == *[xt] ]] || return 1
        path=${path%/*}
    done
}

# Prints a directory for the files of the tests, or fails if none has room for the largest test. A disk is preferred to memory.
scratch_parent() {
    local directory in_memory=
    for directory in ${TMPDIR:+"$TMPDIR"} /tmp /var/tmp; do
        [[ -d $directory && -w $directory ]] || continue
        # As root, some tests act as other users.
        [ "$(id -u)" != 0 ] || is_open_to_all "$directory" || continue
        [ "$(free_mib "$directory")" -ge 3072 ] || continue
        if [ "$(stat --file-system --format %T "$directory")" != tmpfs ]; then
            readlink -f "$directory"
            return
        fi
        in_memory=${in_memory:-$directory}
    done
    [ -n "$in_memory" ] && readlink -f "$in_memory"
}
