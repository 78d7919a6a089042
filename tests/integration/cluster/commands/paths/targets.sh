# A relative path looks like the shell's, so an absolute target beside it may mean a directory of this machine.
# needs: root

mkdir mnt1/app mnt1/app/logs
echo first >mnt1/app/a.log
echo second >mnt1/b.log
keelfs snapshot create s

refused 'a directory of this machine' env -C mnt1/app keelfs mv a.log /tmp
refused 'a directory of this machine' env -C mnt1/app keelfs mv logs /tmp/
refused 'a directory of this machine' env -C mnt1/app keelfs snapshot restore s a.log --to /tmp
has_said 'with --snapshot'
refused 'a directory of this machine' env -C mnt1 keelfs txn --mv b.log=/tmp
is '' keelfs snapshot diff s

# Two paths of the tree have one meaning. The file that results is not replaced by mistake either.
keelfs mv /app/a.log /tmp
refused 'a directory of this machine' env -C mnt1 keelfs mv b.log /tmp
is first cat mnt1/tmp

# A directory of the tree is a target, whatever this machine has.
rm mnt1/tmp
mkdir mnt1/tmp
env -C mnt1 keelfs mv b.log /tmp
is second cat mnt1/tmp/b.log

# The advice keeps each file of a loop, whatever its name.
target="$PWD/old logs"
mkdir "$target"
for name in c.log "it's a.log"; do
    echo "$name" >"mnt1/app/$name"
    env -C mnt1/app keelfs mv "$name" "$target" 2>said && continue
    eval "$(grep -o 'keelfs mkdir [^`]*' said)"
    advised=$(sed 's/.*give the target as //' said)
    eval "env -C mnt1/app keelfs mv \"\$name\" $advised"
done
is c.log cat "mnt1$target/c.log"
is "it's a.log" cat "mnt1$target/it's a.log"
