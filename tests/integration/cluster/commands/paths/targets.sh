# A relative path looks like the shell's, so an absolute target beside it may mean a directory of this machine.
# needs: root

mkdir mnt1/app mnt1/app/logs
echo first >mnt1/app/a.log
echo second >mnt1/b.log
keelfs snapshot create s

refused 'a directory of this machine' env -C mnt1/app keelfs mv a.log /tmp
refused 'a directory of this machine' env -C mnt1/app keelfs mv logs /tmp/
refused 'a directory of this machine' env -C mnt1/app keelfs snapshot restore s a.log --to /tmp
has_said 'copy from the directory .snapshots'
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
