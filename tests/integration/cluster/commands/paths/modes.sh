# The subcommands give a file the owner, mode and access list that cp gives it on a local disk.
# needs: root setfacl

# permissions PATH: prints the owner, group, mode and access list.
permissions() {
    getfacl -n "$1" | tail -n +2
}

# same_permissions MODEL PATH…
same_permissions() {
    local expected path
    expected=$(permissions "$1")
    for path in "${@:2}"; do
        is "$expected" permissions "$path"
    done
}

without_capabilities() {
    setpriv --bounding-set=-all "$@"
}

echo secret >source
chmod 750 source

# New files and directories follow the umask.
usual_mask=$(umask)
for mask in 077 002; do
    umask "$mask"
    mkdir made
    keelfs mkdir /d
    same_permissions made mnt1/d

    cp source copied
    keelfs write /d/a source
    keelfs txn --write /d/b=source
    same_permissions copied mnt1/d/{a,b}

    echo >piped
    echo | keelfs write /d/c
    echo | keelfs txn --write /d/d=-
    same_permissions piped mnt1/d/{c,d}

    chmod 750 mnt1/d/a
    keelfs txn --read /d/a=back
    same_permissions copied back
    rm -r copied piped made back mnt1/d
done
umask "$usual_mask"

# An existing local file keeps its permissions and its other names.
keelfs write /key source
touch model a b c
chown 33:34 model a b c
setfacl -m u:35:r,o::- model a b c
ln c link
cp source model
keelfs txn --read /key=a --read /key=c
keelfs cp :/key b
for copy in a b link; do
    same_permissions model "$copy"
    cmp source "$copy"
done

# The set-user-ID bit is treated as by cp.
chmod 4750 model a
cp source model
keelfs cp :/key a
same_permissions model a

# A default access list replaces the umask.
mkdir acl mnt1/acl
setfacl -dm u:35:rwx,o::- acl mnt1/acl
chmod 666 source mnt1/key
cp source acl/model
keelfs cp :/key acl/a
keelfs cp source :/acl/b
keelfs write /acl/c source
keelfs txn --write /acl/d=source
same_permissions acl/model acl/a mnt1/acl/{b,c,d}

# --preserve keeps the access lists in each direction, and leaves none that a copy has inherited or had before.
mkdir -p lists/plain
head -c 100K /dev/zero | tee lists/{listed,plain/file} >/dev/null
chown -R 33:34 lists
chmod 600 lists/listed
setfacl -m u:36:rw lists/listed
setfacl -m u:36:rx,d:u:37:r lists
for _ in new existing; do
    keelfs cp -rp lists :/acl/
    keelfs cp -rp :/acl/lists/. :/acl/again
    keelfs cp -rp :/acl/again acl/
    for name in . listed plain plain/file; do
        same_permissions "lists/$name" {mnt1/acl/lists,mnt1/acl/again,acl/again}/"$name"
    done
    setfacl -R -m u:38:r mnt1/acl/{lists,again} acl/again
done

# It keeps the owner and the time of a symbolic link, and changes nothing in the link's target.
touch aim
ln -s "$PWD/aim" pointer
chown -h 33:34 pointer
touch -h -d @1000000000 pointer
before=$(stat -c '%u %g %y' aim)
for _ in new existing; do
    keelfs cp -rp pointer :/pointer
    keelfs cp -rp :/pointer :/second-pointer
    keelfs cp -rp :/second-pointer third-pointer
    is '33 34 1000000000' stat -c '%u %g %Y' third-pointer
done
is "$before" stat -c '%u %g %y' aim

# The copy of a read-only directory is read-only.
chmod 555 mnt1/acl
keelfs cp -r :/acl closed
is 555 stat -c %a closed
chmod 755 closed

# The file behind /dev/stdout is not replaced, and a dangling link is not followed.
{
    keelfs cp :/key /dev/stdout
    echo after
} >>log
says after cat log
ln -s missing dangling
refused 'no file' keelfs cp :/key dangling

# Unlike with cp, an owner can renew a read-only copy, such as that of a key.
touch own foreign
chmod 400 own foreign
chown 33 foreign
without_capabilities keelfs txn --read /key=own
without_capabilities keelfs cp :/key own
cmp source own
is 400 stat -c %a own
refused denied without_capabilities keelfs cp :/key foreign

# A copy into a mount keeps the expiry of its target, as cp(1) does.
echo fresh | keelfs write /fresh
for flag in --recursive --preserve; do
    echo old | keelfs write /token --ttl 1h
    keelfs cp "$flag" :/fresh "$TEST_DIRECTORY/mnt1/token"
    is fresh keelfs read /token
    attribute ttl "$TEST_DIRECTORY/mnt1/token"
done
