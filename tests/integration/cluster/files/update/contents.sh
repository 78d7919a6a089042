# Each size takes another way to the cluster: one attribute, staged parts in one entry, and several entries.
# needs: root mounts setfacl inotifywait

mounted behind "$NODE1" -o write-behind
chmod 755 .
cp "$(readlink -f bin/keelfs)" bin/for-users
as_user() { setpriv --reuid 1000 --regid 1000 --clear-groups env -u KEELFS_NODES "$@"; }
identity() { stat -c '%i %u %g %a %h' "$1" && getfacl -cn "$1" && attribute expires "$1" | cut -c1-8; }

for mount in mnt1 behind; do
    # The user may change the file, but not its directory.
    mkdir "$mount/$mount"
    file=$mount/$mount/$'-a "b"\n\xff'
    seen=mnt1/${file#*/}
    echo old >"$file"
    set_attribute expires 4000000050 "$file"
    ln "$file" "$mount/$mount/link"
    chown 7:8 "$file"
    setfacl -m u:1000:rw,o::- "$file"
    before=$(identity "$file")
    for size in 0 1 65408 65409 1048576 1048577 5000000; do
        cat "$file" >old
        head -c "$size" /dev/urandom >new
        as_user bin/for-users update "$file" -- sh -c 'cmp - old >&2 && cat new'
        cmp new "$seen"
        cmp new "$mount/$mount/link"
    done
    is "$before" identity "$file"

    keelfs update "$file" --ttl 1h -- cat
    test "$(attribute ttl "$seen")" -le 3600
    keelfs update "$file" --ttl 0 -- head -c 9
    refused 'No such attribute' attribute ttl "$seen"

    # A new file appears with its content, its expiry and the mode of a shell's `>`.
    file=$mount/$mount/created
    refused 'add --create' keelfs update "$file" -- cat
    (umask 027 && keelfs update "$file" --create --ttl 1h -- sh -c 'wc -c && cat new')
    { echo 0 && cat new; } | cmp - "mnt1/$mount/created"
    is 640 stat -c %a "$file"
    test "$(attribute ttl "$file")" -le 3600
done

# After a conflict, the command gets the new content. A rival may also create, replace or remove the file.
rival() { keelfs update mnt1/file --create --json -- sh -c "cat; echo mine; [ -e done ] || { touch done; $1; }" && rm 'done'; }
says '"tries": 2' rival 'echo created >behind/file'
is 'created mine' on_one_line cat mnt1/file
says '"tries": 2' rival 'echo appended >>behind/file'
is 'created mine appended mine' on_one_line cat mnt1/file
says '"tries": 2' rival 'mv behind/file behind/moved; echo replaced >behind/file'
is 'replaced mine' on_one_line cat mnt1/file
is 'created mine appended mine' on_one_line cat mnt1/moved
says '"tries": 2' rival 'rm behind/file'
is mine cat mnt1/file

# A watcher on the same mount hears of the update.
inotifywait -m --format %e mnt1/file >events 2>ready &
pids+=($!)
soon grep -q established ready
keelfs update mnt1/file -- cat
soon grep -q CLOSE_WRITE events
