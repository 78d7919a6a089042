# The restored copy of an ephemeral directory stays until it is empty.

# Everything in /d is ephemeral, except the file `lasting`.
mkdir -p mnt1/d/{empty,used}
echo kept >mnt1/d/used/lasting
touch mnt1/d/{empty,used}/brief
for name in empty empty/brief used used/brief; do
    set_attribute ephemeral session "mnt1/d/$name"
done

# Only that file and its directory remain in the copy.
keelfs backup /d | keelfs restore - /copy
is lasting ls mnt1/copy/used
soon is used ls mnt1/copy
is kept cat mnt1/copy/used/lasting

# The directory disappears with its last file.
rm mnt1/copy/used/lasting
soon is '' ls mnt1/copy
