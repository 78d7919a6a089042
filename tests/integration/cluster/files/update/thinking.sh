# A person thinks for longer than --timeout, and a rival comes first.
# needs: mounts

echo old >mnt1/f
asks 'keelfs update mnt1/f --timeout 15s -- echo new'
echo theirs >mnt1/f
sleep 15
ends_with 0 y
is new cat mnt1/f
