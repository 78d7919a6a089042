# A path through a mount gets a hint, in whichever argument a path of the tree is wanted.
# needs: root

keelfs mkdir /app
echo content | keelfs write /app/file
keelfs snapshot create s
keelfs backup /app --to full.tar
file=$PWD/mnt1/app/file
directory=$PWD/mnt1/app

while read -r -a words; do
    refused 'did you mean /app' timeout 60 keelfs "${words[@]}" </dev/null
done <<END
ls $directory
read $file
stat $file
write $file
cas $file 1
ttl $file
rm $file
mkdir $directory/new
mv $file /other
mv /app/file $directory/other
cp :$file copy
cp full.tar :$directory/copy
quota $directory
locks $directory
lock $file -- true
history $file
backup $directory --to refused.tar
restore full.tar $directory/copy
snapshot restore s $directory --missing
snapshot restore s /app --to $directory/copy
txn --rm $file
END

keelfs keys create authority
says 'did you mean /app' keelfs keys client authority keys --path "$directory"
