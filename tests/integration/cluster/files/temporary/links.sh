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
        ln keep/shared keep/other
        mv keep/file trash/below/
        refused 'cross-device' ln keep/other trash/below/
        mv keep/shared keep/tree trash/below/
        mv keep/saved trash/permanent
        ln trash/below/new trash/linked
        for expiring in trash/below/{file,shared,tree,tree/deep/file,new}; do
            attribute ttl "$expiring"
        done
        has_no_expiry keep/other
        has_no_expiry trash/permanent

        # Programs that join equal files must not give a document the expiry of a download.
        mkdir downloads
        echo equal | tee downloads/{download,document} keep/document
        set_attribute ttl 1h downloads/download
        for document in keep/document downloads/document; do
            refused 'cross-device' replace_as_jdupes downloads/download $document
            refused 'cross-device' ln -f downloads/download $document
            has_no_expiry $document
        done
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
    )
done

# The subcommands copy nothing, and say so.
mkdir -p mnt1/full/entry
touch mnt1/{moved,committed}
keelfs mv /moved /mnt1/trash
keelfs txn --mv /committed=/mnt1/trash/committed
attribute ttl mnt1/mnt1/trash/moved
attribute ttl mnt1/mnt1/trash/committed
refused 'copy it' keelfs mv /full /mnt1/trash
refused 'copy it' keelfs txn --mv /full=/mnt1/trash/full
