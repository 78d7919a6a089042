# $ROWS is the manual's table. The folder's time to live is an hour for `f`, and two hours for a file that the command creates.
# needs: vim rsync

# outcome PATH
outcome() {
    local seconds
    if ! seconds=$(getfattr --only-values -n keelfs.ttl "$1" 2>&1); then
        [[ $seconds == *'No such attribute' ]] && echo none
    elif [ "$seconds" -le 3601 ]; then
        echo stays
    else
        echo new
    fi
}

# check COMMAND RESULT TTL EXPECTED: TTL is what is set on `f`, if anything.
check() (
    cd "$(mktemp -d -p mnt1)" || exit
    mkdir -p folder/dir
    cd folder || exit
    set_attribute default-ttl '1h inside' .
    echo a >f
    [ -z "$3" ] || set_attribute ttl "$3" f
    set_attribute default-ttl '2h inside' .
    if [ "$4" = refused ]; then
        refused 'cross-device' eval "$1"
        return
    fi
    eval "$1" </dev/null
    is "$4" outcome "$2"
)

while IFS='|' read -r _ command result without own inherited; do
    check "$command" "$result" 0 "$without"
    check "$command" "$result" 1h "$own"
    check "$command" "$result" '' "$inherited"
done <<<"$ROWS"

# shellcheck disable=SC2016 # check expands it
in_tree='/${PWD#*/mnt1/}/f'
for command in "keelfs write $in_tree" "keelfs cp /etc/passwd :$in_tree" "keelfs txn --write $in_tree=/etc/passwd"; do
    check "$command" f 0 none
    check "$command" f 1h stays
    check "$command" f '' stays
done
