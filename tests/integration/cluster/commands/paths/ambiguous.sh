# A subcommand refuses a path that may mean something else, and changes nothing.

mkdir mnt1/app
touch mnt1/config mnt1/app/config
ln -s app mnt1/link

# A slash after a name demands a directory. A final dot is refused as by rm.
refused 'not a directory' keelfs rm /config/
refused 'not a directory' keelfs rm --recursive /link/
refused 'not a directory' keelfs txn --rm /config/
refused 'not a directory' keelfs mv /config/ /new
refused 'not a directory' keelfs write /new/ /dev/null
refused 'no directory' keelfs txn --mv /config=/new/
refused 'not a directory' keelfs read /config/
refused 'not a directory' keelfs stat /config/
refused 'not a directory' keelfs cp :/config/ x
refused 'not a directory' keelfs txn --if /link/config=0 --rm /config
refused dot keelfs rm --recursive /app/.

# A link does not replace its own target, and a file does not replace a link to a directory.
ln -s config mnt1/own
refused 'same file' keelfs mv /own /config
refused 'same file' keelfs cp -r :/own :/config
refused 'link to a directory' keelfs mv /config /link
rm mnt1/own

# A link can be moved, even if its target is too long for a name.
ln -s "$(printf 'x%.0s' {1..300})" mnt1/odd
keelfs mv /odd /moved
rm mnt1/moved
is 'app config link' on_one_line ls mnt1

# A relative path is the shell's in all commands. Outside of mounts, it means no file.
refused 'no mount' keelfs txn --rm config
refused 'no mount' keelfs lock /l --publish config=x -- true
echo theirs | tee mnt1/{config,leader,new,moved}
echo mine | env -C mnt1/app keelfs txn --if new=0 --write new=- --mv new=moved --rm config
is mine cat mnt1/app/moved
is me env -C mnt1/app keelfs lock lock --publish leader=me -- cat leader
is 'lock moved' on_one_line ls mnt1/app
is 'theirs theirs theirs theirs' on_one_line cat mnt1/{config,leader,new,moved}

# The tree has the path of the mount point too, so an absolute path could mean two files.
mkdir -p "mnt1$PWD/mnt1"
touch "mnt1$PWD/mnt1/"{config,only}
refused 'could mean' keelfs rm "$PWD/mnt1/config"
test -e "mnt1$PWD/mnt1/config"
keelfs rm "$PWD/mnt1/only"
keelfs rm "mnt1$PWD/mnt1/config"
