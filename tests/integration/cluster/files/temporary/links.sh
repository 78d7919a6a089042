# needs: mounts python3
mounted behind "$NODE1" -o write-behind
has_no_expiry() { refused 'No such attribute' attribute ttl "$1"; }

# replace_as_jdupes ORIGINAL DUPLICATE: the steps of `jdupes -L`, in one process.
replace_as_jdupes() {
    python3 -c '
import os, sys
original, duplicate = sys.argv[1:]
os.rename(duplicate, duplicate + ".tmp")
try:
    os.link(original, duplicate)
except OSError:
    os.rename(duplicate + ".tmp", duplicate)
    raise
os.remove(duplicate + ".tmp")' "$@"
}

for mount in mnt1 behind; do
    mkdir -p "$mount/$mount"/{trash/below,keep/tree/deep}
    (
        cd "$mount/$mount" || exit
        touch trash/permanent
        set_attribute default-ttl '1h unchanged' trash
        # Enough changes for the mount with write-behind to queue the rest.
        touch keep/{1..30} keep/{file,shared,saved,tree/deep/file} trash/below/new
        has_no_expiry keep/tree/deep/file
        ln keep/shared keep/other
        mv keep/file trash/below/
        ln keep/2 trash/below/
        # A move keeps the inodes, so an open file loses no write.
        exec 7>>keep/tree/deep/file
        mv keep/shared keep/tree trash/below/
        echo late >&7
        exec 7>&-
        is late cat trash/below/tree/deep/file
        test keep/other -ef trash/below/shared
        mv keep/saved trash/permanent
        ln trash/below/new trash/linked
        for expiring in trash/below/{2,file,shared,tree,tree/deep/file,new}; do
            attribute ttl "$expiring"
        done
        is none keelfs ttl keep/other
        has_no_expiry trash/permanent

        # Programs that join equal files must not give a document the expiry of a download.
        mkdir downloads
        echo equal | tee downloads/{download,document} keep/document
        set_attribute ttl 1h downloads/download
        for document in keep/document downloads/document; do
            refused 'cross-device' replace_as_jdupes downloads/download $document
            refused '' ln -f downloads/download $document
            grep -E 'cross-device|Too many links' said
            has_no_expiry $document
        done
        echo equal >downloads/longer
        set_attribute ttl 90d downloads/longer
        refused 'Too many links' ln -f downloads/{download,longer}
        replace_as_jdupes keep/document downloads/document
        set_attribute ephemeral session keep/1
        refused 'cross-device' ln keep/1 downloads/

        # A lock that is taken by a link expires, also where each new file has its own expiry. So does its successor.
        mkdir locks
        set_attribute default-ttl '1h own' locks
        touch locks/{first,second}
        ln locks/first locks/lock
        refused 'File exists' ln locks/second locks/lock
        replace_as_jdupes locks/second locks/lock
        attribute ttl locks/lock
        set_attribute ttl 2h locks/lock

        # An expiry is refused if it would delete a backup, or would not delete what it is set on.
        cp -al downloads/document keep/backup
        refused 'Too many links' set_attribute ttl 1h keep/backup
        refused 'Too many links' set_attribute ephemeral session keep/backup
        refused 'Too many links' set_attribute cas "$(attribute version keep/backup) ttl=1h"$'\n'new keep/backup
        refused 'several hard links' keelfs ttl keep/backup 1h
        refused 'several hard links' keelfs write keep/backup --ttl 1h </dev/null
        head -c 3M /dev/zero | refused 'several hard links' keelfs write keep/backup --ttl 1h
        refused 'several hard links' keelfs update keep/backup --ttl 1h -- cat
        is equal cat keep/backup
        refused 'not empty' set_attribute ttl 1h keep
        refused 'not empty' set_attribute expires 2100-01-01 keep
        refused default-ttl keelfs ttl keep 1h
        has_no_expiry keep
        mkdir locks/directory
        set_attribute ttl 1h locks/directory
    )
done

soon grep -q 'several hard links' cluster/mount-1.log
soon grep -q 'default-ttl' cluster/mount-1.log

# The subcommands move in the same way.
mkdir -p mnt1/{moved,committed}/entry
keelfs mv /moved /mnt1/trash
keelfs txn --mv /committed=/mnt1/trash/committed
attribute ttl mnt1/mnt1/trash/moved/entry
attribute ttl mnt1/mnt1/trash/committed/entry
