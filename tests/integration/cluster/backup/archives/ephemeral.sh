# The restored copy of an ephemeral directory stays until it is empty.

# Everything in /d is ephemeral, except the file `lasting`.
mkdir -p mnt1/d/{empty,used}
set_attribute ephemeral session mnt1/d/empty
set_attribute ephemeral session mnt1/d/used
echo kept >mnt1/d/used/lasting
for name in empty used; do
    touch "mnt1/d/$name/brief"
    set_attribute ephemeral session "mnt1/d/$name/brief"
done

# Only that file and its directory remain in the copy.
keelfs backup /d | keelfs restore - /copy
is lasting ls mnt1/copy/used
soon is used ls mnt1/copy
is kept cat mnt1/copy/used/lasting

# The directory disappears with its last file.
rm mnt1/copy/used/lasting
soon is '' ls mnt1/copy
