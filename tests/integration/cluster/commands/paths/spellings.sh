# Each command gets each spelling of a path in /site/d, through each kind of mount. If it fails, its advice is followed.
# needs: root mounts

export KEELFS_TLS=$PWD/cluster/keys/client
top=$PWD
meant=$top/mnt1/site/d
mkdir -p "$meant" mnt1/d bind
echo meant >"$meant/f"
echo other | tee mnt1/f mnt1/d/f
set_attribute quota 1M "$meant"
keelfs snapshot create s
keelfs backup /site/d --to d.tar
exec 8<"$meant/f"
flock 8

mount --bind mnt1/site bind
mounts+=("$top/bind")
mounted subdirectory "$NODE1:/site" -o fsname=renamed
keelfs keys client cluster/keys/authority scope --path /site
KEELFS_TLS=$top/scope mounted scoped "$NODE1"

# follow PREFIX NAME COMMAND: runs the command with the path in place of @.
follow() {
    local advised words
    read -r -a words <<<"$3"
    keelfs "${words[@]//@/$1$2}" >"$top/said" 2>&1 </dev/null && return
    # No command may refuse a relative path.
    [[ $1 == "$top"/* ]]
    advised=$(sed -nE 's/.*did you mean ([^?]*).*/\1/p' "$top/said")
    keelfs "${words[@]//@/${advised:?}}" >"$top/said" 2>&1 </dev/null
}

printed() { grep -F -- "$1" "$top/said"; }

# check DIRECTORY PREFIX: in that working directory, the prefix leads to /site/d.
check() (
    cd "$1" || exit
    while IFS='|' read -r name command result; do
        follow "$2" "$name" "$command"
        eval "$result"
    done <<END
.|ls --json @|printed '"/site/d/f"'
f|ls --json @|printed '"/site/d/f"'
f|cat @|printed meant
f|stat @|printed /site/d/f
.|quota @|printed /site/d
f|locks @|printed /site/d/f
f|history @|printed $(attribute version "$meant/f")
.|backup @ --json --to $top/copy.tar|printed '"/site/d"'
new|write @|test -e $meant/new
new|ttl @ 1h|attribute ttl $meant/new
new|mv @ /moved|test ! -e $meant/new
new|mv /moved @|test -e $meant/new
new|txn --rm @|test ! -e $meant/new
new|cas @ 0|rm $meant/new
new|lock @ -- true|rm $meant/new
new/a/b|mkdir -p @|test -d $meant/new/a/b
new|rm -r @|test ! -e $meant/new
new|restore $top/d.tar @ --dry-run|printed /site/d/new/f
.|snapshot restore s @ --missing|printed /site/d:
new|snapshot restore s /f --to @ --dry-run|printed /site/d/new
END
    timeout 300 keelfs watch "$2." --initial >"$top/events" 2>&1 &
    soon grep -E $'\t/site/d/f$|did you mean /site/d\\?' "$top/events"
    if [[ $2 == "$top"/* ]]; then exits_with 4 wait $!; else kill $!; fi
    rm "$top/events"
)

for mount in mnt1/site bind subdirectory scoped; do
    check . "$mount/d/"
    check "$mount/d" ''
    check "$mount/d" ../d/
    check . "$top/$mount/d/"
    check "$mount" :/site/d/
    is f env -C "$mount/d" keelfs ls
    refused 'did you mean /site/d/f?' keelfs cp ":$top/$mount/d/f" copy
done
is '' keelfs snapshot diff s
says 'did you mean /site/d?' keelfs keys client cluster/keys/authority keys --path "$top/bind/d"

# The reverse hint needs a machine with only one cluster, and other tests have theirs.
cat >alone <<END
findmnt -nl -o TARGET -t fuse.keelfs | grep -vx "$top/bind" | xargs -d '\n' umount -cil
# A mount that has stayed would explain a missing hint.
findmnt -nl -o TARGET -t fuse.keelfs
"\$@"
END
for path in /site/d/f :/site/d/f; do
    refused "did you mean $top/bind/d/f?" unshare --mount sh alone keelfs update "$path" -- cat
    refused "did you mean $top/bind/d/f?" unshare --mount sh alone keelfs sync "$path"
done

# So does following a link above the root.
ln -s "../../../${top##*/}/bind/d/f" bind/d/around
refused 'same file' unshare --mount sh alone keelfs mv /site/d/around /site/d/f
