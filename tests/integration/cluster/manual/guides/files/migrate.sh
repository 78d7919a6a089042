# The part of migration.sh that runs on keel1. It moves a tree from GlusterFS at /srv/old to /srv/shared/data, and back.
# shellcheck shell=bash
set -euxo pipefail
# shellcheck source=tests/integration/cluster/manual/guides/functions.sh
source "$MACHINES/guides/functions.sh"

# The numbers of the examples.
first_copy=1
last_copy=2
comparison=3
way_back=4

# describe DIRECTORY: prints everything that a copy must preserve.
describe() (
    cd "$1"
    find . | sort | while read -r path; do
        getfacl -nP "$path"
        getfattr -hd "$path"
        if [ ! -d "$path" ]; then
            stat -c '%h %y' "$path"
            cksum "$path"
        fi
    done
)

# Both trees are equal, and the sparse file takes less than 1 MiB in keelfs.
expect_equal() {
    describe /srv/old >"$MACHINES/old-tree"
    describe /srv/shared/data >"$MACHINES/new-tree"
    diff "$MACHINES/old-tree" "$MACHINES/new-tree"
    [ "$(du -k /srv/shared/data/holes | cut -f1)" -lt 1024 ]
}

# A tree with links, an owner, access lists, extended attributes and holes.
cd /srv/old
mkdir d
seq 99999 >d/file
ln d/file link
ln link split
ln -s d/file symlink
echo old >gone
echo old >edited
chown 7:8 link
setfacl -m u:9:rw link
setfacl -dm g:9:rx d
setfattr -n user.a -v b link
# rsync copies its own attributes only if it gets -X twice.
setfattr -n user.rsync.%stat -v '100644 0,0 5:5' link
truncate -s 50M holes
echo end >>holes

run_example $first_copy
expect_equal

# The last copy brings what has changed since the first copy. Then the comparison prints nothing.
rm gone
echo new >edited
ln edited d/edited
echo more >>holes
run_example $last_copy
expect_equal
run_example $comparison | diff /dev/null -

# A hard link is replaced by an equal file. rsync does not notice that, but the comparison does, and the remedy of the page works.
cp -p link new
getfattr -d link | sed s/link/new/ | setfattr --restore=-
mv new split
run_example $last_copy
run_example $comparison | grep split
rm /srv/shared/data/split
run_example $last_copy
expect_equal

# The way back brings what has changed in keelfs.
cd /srv/shared/data
echo later >d/later
ln d/later later
rm symlink
run_example $comparison | grep later
run_example $way_back
expect_equal

# If the old file system is not mounted, the copy fails instead of deleting everything.
umount /srv/old
if run_example $last_copy; then
    exit 1
fi
[ -e later ]
