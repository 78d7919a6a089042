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

# The version of a link says nothing about the file that readers get.
ln -s config mnt1/settings
version=$(keelfs stat /settings --version-only)
refused 'symbolic link' keelfs txn --if "/settings=$version" --write /result=/dev/null
refused 'symbolic link' keelfs txn --if "mnt1/settings=$version" --mv /new=/settings
exits_with 3 keelfs txn --if /settings=0 --write /result=/dev/null

# A link to a directory can be checked where it is switched.
version=$(keelfs stat /link --version-only)
refused 'symbolic link' keelfs txn --if "/link=$version" --write /result=/dev/null
test ! -e mnt1/result
keelfs txn --if "/link=$version" --mv /settings=/link

# So can a link that leads nowhere, as a lock does.
ln -s host:7 mnt1/taken
keelfs txn --if "/taken=$(keelfs stat /taken --version-only)" --rm /taken

# The tree has the path of the mount point too, so an absolute path could mean two files, whichever of them exist.
twin=mnt1$PWD/mnt1
mkdir -p "$twin" "mnt1$PWD/alias"
ln -s mnt1 alias
touch "$twin/"{config,only}
for path in "$PWD/"{mnt1/{config,only,leader,missing},mnt1,alias/leader}; do
    refused 'could mean' keelfs rm "$path"
    refused 'could mean' keelfs write "$path" /dev/null
    refused 'could mean' keelfs lock "$path" -- true
done
refused 'mount point' keelfs mkdir --parents "$PWD/mnt1/a/b"
is 'config only' on_one_line ls "$twin"

# A mount that is silent may go on at any moment.
mounted silent "$NODE1" >said
server=$(grep -oP 'process \K\d+' said)
trap 'kill -CONT "$server" || true; end_mounts_and_processes' EXIT
kill -STOP "$server"
refused 'mount point' keelfs mkdir --parents "$PWD/silent/a"
ln -s silent to-silent
refused 'does not answer' keelfs mkdir --parents "$PWD/to-silent/a" --timeout 1s
kill -CONT "$server"

# A colon or a relative path says which file is meant.
keelfs rm ":$PWD/mnt1/only"
keelfs rm "$twin/config"
is '' ls "$twin"

# A directory that is mounted at its own path has one meaning.
mkdir "mnt1$PWD/same"
mounted same "$NODE1:$PWD/same"
echo one | keelfs write "$PWD/same/file"
is one cat same/file

# So has a local link to the same path of the tree, also through a link in the tree.
mkdir -p "mnt1$PWD/site/v2"
ln -s v2 "mnt1$PWD/site/current"
ln -s "mnt1$PWD/site" site
echo two >site/current/file
is two keelfs read "$PWD/site/current/file"
