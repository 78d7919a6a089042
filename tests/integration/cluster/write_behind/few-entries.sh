# tar needs few log entries with `write-behind`. Other clients see the work of tar, cp, chown and rm at once.
# needs: root mounts pgrep

export KEELFS_TLS=$PWD/cluster/keys/client

# An archive with files, links, a hole and an attribute.
mkdir -p mnt1/{all,team,sub} source/{a,b}
for n in {1..100}; do
    seq "$n" >"source/a/$n"
    ln -s "$n" "source/b/$n"
done
ln source/a/1 source/a/link
truncate -s 1M source/a/2
setfattr -n user.a -v b source/a/3
tar --xattrs -cf tree.tar source

# Three mounts: of the whole tree, with a scoped certificate below a quota, and of a subdirectory.
keelfs keys client cluster/keys/authority key --path /team
set_attribute quota 1G mnt1/team
mounted all "$NODE2" -o write-behind
mounted team "$NODE3" -o write-behind --tls key
mounted sub "$NODE1:/sub" -o write-behind,pages,notify

for here in all/all team sub; do
    path=/${here#*/}
    there=mnt1$path

    # Another mount sees the unpacked files.
    before=$(log_index)
    tar --xattrs -xf tree.tar -C "$here"
    tar -df tree.tar -C "$there"
    note_entries "tar in $path" "$before" 449

    # A backup sees the copied files.
    cp -a "$here/source" "$here/copy"
    keelfs backup "$path/copy" --to copy.tar
    tar -df copy.tar -C "$there/copy"
    rm copy.tar

    # Another mount sees the new owners.
    chown -Rh 33 "$here/copy"
    is '' find "$there/copy" ! -uid 33
    diff -r --no-dereference source "$there/copy"

    # A new file that is open stays readable after its removal.
    for n in {1..9}; do
        echo "$n" >"$here/copy/new$n"
    done
    exec 3<"$here/copy/new9"
    rm -r "$here/copy"
    is 9 cat <&3
    exec 3<&-
    is source ls "$there"
done

# A backup with a scoped certificate does not wait for a stopped mount that has borrowed files elsewhere.
mounted slow "$NODE1" -o write-behind=1h
start_writer slow/d
mount=$(mount_process slow)
kill -STOP "$mount"
keelfs backup / --tls key --to team.tar || touch failed
kill -CONT "$mount"
stop_writer
test ! -e failed
tar -df team.tar -C mnt1/team
