# A restore that replaces a locked file ends the holder, and does not bring back the file that the holder has published.

end_slowly() {
    sleep 1
    echo first >>order
    exit
}

server() {
    trap end_slowly TERM
    touch up
    sleep 300 &
    wait
}
export -f end_slowly server

# One command holds the lock, and a second command waits.
mkdir mnt1/services
keelfs lock /l --publish /services/a=here -- bash -c server 2>first.log &
first=$!
pids+=("$first")
soon test -e up
keelfs lock /l -- sh -c 'echo second >>order' &
second=$!
pids+=("$second")
soon says wait keelfs locks

# `write` and `cp` keep the inode of the locked file, as its second name shows.
head -c 3M /dev/urandom >large
ln mnt1/l mnt1/link
keelfs write /l large
cmp large mnt1/link
echo more >>large
keelfs write /large large
keelfs cp :/large :/l
cmp large mnt1/link

# After a restore of /services, the holder still runs, and publishes its file again.
keelfs backup /services | keelfs restore - /services --replace
soon is here cat mnt1/services/a
test ! -e order

# After a restore of the whole tree, the first command ends before the second begins.
keelfs backup | keelfs restore - / --replace --force
wait "$second"
exits_with 5 wait "$first"
grep 'removed, moved or replaced' first.log
is 'first second' on_one_line cat order
is '' ls mnt1/services
