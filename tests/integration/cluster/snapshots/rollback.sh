# The restore of a directory keeps the inodes of unchanged files, so their descriptors and watches stay valid.
# needs: root mounts rsync inotifywait zstd

mounted behind "$NODE1" -o write-behind
mkdir -p behind/app/{html,conf,data/{a,b}}
for file in html/page conf/settings data/{log,one,two} data/{a,b}/file; do
    echo good >"behind/app/$file"
done
ln behind/app/data/{one,link}
keelfs snapshot create s
cp -a mnt1/app expected

# Programs have files open and watch directories, while some files change.
exec 3<mnt1/app/html 4>>behind/app/data/log 5<mnt1/app/data/one
echo bad >behind/app/conf/settings
mv behind/app/data/{link,renamed}
chmod 700 behind/app/data
inotifywait -m mnt1/app/{conf,html} >events 2>ready &
pids+=($!)
soon grep established ready

# The restore undoes the changes on both mounts.
keelfs snapshot restore s /app --replace --force
is good cat /proc/$$/fd/3/page
test /proc/$$/fd/5 -ef mnt1/app/data/link
for mount in mnt1 behind; do
    is '' rsync -naicH --delete expected/ "$mount/app"
done

# The watches and the open log still work. The unchanged directory has no events.
soon grep 'conf/ CREATE settings' events
touch behind/app/conf/later
soon grep 'conf/ CREATE later' events
no_match -E 'html/ (DELETE|CREATE|MOVE)' events
echo later >&4
is $'good\nlater' cat mnt1/app/data/log

# --missing undoes an interrupted rm -r, entirely or not at all, and keeps the work that was done since.
rm -r behind/app/data/{a,b/file,two} behind/app/html
echo new >behind/app/conf/settings
set_attribute quota 1 mnt1/app/data/b
refused 'quota of /app/data/b' keelfs snapshot restore s /app --missing
test ! -e mnt1/app/html
set_attribute quota 1M mnt1/app/data/b
says ': 6' keelfs snapshot restore s /app --missing
says ': 0' keelfs snapshot restore s /app/conf/settings --missing
keelfs snapshot diff s | xargs >changes
is 'created /app/conf/later modified /app/conf/settings modified /app/data/b modified /app/data/log' cat changes
keelfs check

# The restore of a backup also advises to restart programs. The archive is compressed with a very large window.
keelfs backup /app | zstd --long=31 | says 'Restart the other programs' keelfs restore - /app --replace --force
