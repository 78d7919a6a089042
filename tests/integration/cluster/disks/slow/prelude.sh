# Comes before each script of this directory.
# needs: root mounts strace

# nodes_as ROLE: prints the numbers of the leader, or of the followers.
nodes_as() {
    keelfs cluster status | awk -v role="$1" '$4 == role { print $1 }'
}

# delay_syncs NODE TIME
delay_syncs() {
    local process thread
    process=$(keelfs cluster status | awk -v node="$1" '$1 == node { print $3 }')
    thread=$(grep -ls 'log writer' "/proc/$process"/task/*/comm | cut -d / -f 5) || test -n "$thread"
    strace -qq -o "$1.syncs" -p "$thread" -e trace=fdatasync -e "inject=fdatasync:delay_enter=$2" &
    pids+=($!)
    soon grep -q 'TracerPid:.[1-9]' "/proc/$thread/status"
}

# read_beside PROCESS WHAT LEAST MOST: reads an unchanged file ten times a second, until the process has succeeded.
read_beside() {
    local reads=0
    while kill -0 "$1"; do
        is page cat mnt2/site/index
        reads=$((reads + 1))
        sleep 0.1
    done
    wait "$1"
    grep -q DELAYED ./*.syncs
    note_count "reads beside $2" $reads "$3" "$4"
}

mkdir mnt1/site mnt1/logs
echo page >mnt1/site/index
touch mnt1/logs/log
is page cat mnt2/site/index
