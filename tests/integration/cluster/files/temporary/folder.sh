# needs: mounts
mounted behind "$NODE1" -o write-behind
has_no_expiry() { refused 'No such attribute' attribute ttl "$1"; }

for mount in mnt1 behind; do
    mkdir -p "$mount/$mount"/{tmp/earlier,keep}
    (
        cd "$mount/$mount" || exit
        echo permanent | tee tmp/earlier/file keep/replaced
        set_attribute default-ttl '1h inside' tmp
        # Enough changes for the mount with write-behind to queue the rest.
        mkdir -p tmp/earlier/a/b tmp/leaves/c
        touch tmp/earlier/a/b/{1..30} tmp/leaves/c/file tmp/{moved,returned,linked,own}
        mv tmp/moved keep/replaced
        mv tmp/returned keep/
        mv keep/returned tmp/
        ln tmp/linked keep/
        mv tmp/leaves keep/
        set_attribute ttl 2h tmp/own
        mv tmp/own keep/
    )
    is '3600 inside' attribute default-ttl "mnt1/$mount/tmp"
    for kept in tmp tmp/earlier tmp/earlier/file keep/replaced keep/leaves keep/leaves/c/file; do
        has_no_expiry "mnt1/$mount/$kept"
    done
    keelfs ttl --recursive "/$mount" >listed
    is 30 grep -c "folder  -  *  /$mount/tmp/earlier/a/b/" listed
    is 2 grep -c 'folder  until empty' listed
    grep "own  .* /$mount/keep/own$" listed
    grep "folder  .* /$mount/tmp/returned$" listed
    grep "folder  .* /$mount/tmp/linked$" listed
    is 36 grep -c '' listed
    is none keelfs ttl "/$mount/keep/linked"

    keelfs update "$mount/$mount/tmp/updated" --create --ttl 0 --ignore-input -- echo precious
    echo precious | keelfs write "/$mount/tmp/written" --ttl 0
    echo temporary | keelfs write "/$mount/tmp/unnamed"
    has_no_expiry "mnt1/$mount/tmp/updated"
    has_no_expiry "mnt1/$mount/tmp/written"
    attribute ttl "mnt1/$mount/tmp/unnamed"
    rm "mnt1/$mount/tmp/"{updated,written,unnamed}

    set_attribute default-ttl 0 "$mount/$mount/tmp"
    is none keelfs ttl --recursive "/$mount/tmp"

    # The file `later` is due after the locked one, so its end shows that the lock has had an effect.
    set_attribute default-ttl '5s inside' "$mount/$mount/tmp"
    mkdir -p "$mount/$mount/tmp/new/deep"
    exec 8>"$mount/$mount/tmp/new/lock"
    flock 8
    echo kept >"$mount/$mount/keep/saved"
    ln "$mount/$mount/keep/saved" "$mount/$mount/tmp/new/deep/"
    touch "$mount/$mount/tmp/new/deep/later"
    soon test ! -e "mnt1/$mount/tmp/new/deep"
    is kept cat "mnt1/$mount/keep/saved"
    has_no_expiry "mnt1/$mount/keep/saved"
    exits_with 1 flock -n "mnt1/$mount/tmp/new/lock" true
    keelfs ttl --recursive "/$mount/tmp" | grep "until unlocked  *.*/lock$"
    flock -u 8
    soon test ! -e "mnt1/$mount/tmp/new"
    refused 'Stale file handle' flock 8
    exec 8>&-
    is 'earlier linked returned' on_one_line ls "mnt1/$mount/tmp"
done
