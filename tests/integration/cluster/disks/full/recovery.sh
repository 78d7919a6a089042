# A node has freed data of its files, and is recovered. All commands say so, until the files are deleted.
# needs: root

is_purged() {
    keelfs status --json >status.json || true
    [ "$(grep -oP '"purged": ?\K[0-9]+' status.json)" -ge "$1" ]
}

has_only_voters() {
    keelfs member list | no_match learner
}

# The body begins with zeros, which have the right checksum in a hole too.
{ head -c 64K /dev/zero && echo 'end of the accounts'; } >accounts
keelfs write /accounts <accounts
mkdir mnt1/links
ln mnt1/accounts mnt1/links/.hidden
keelfs snapshot create first
keelfs snapshot create second
entry=$(keelfs backup --to before.tar)

# Only the bodies of purged entries are freed. A small disk is purged early.
head -c 20M /dev/zero | keelfs write /intact
soon is_purged "$entry"
keelfs cluster stop
found=$(grep --text --byte-offset --only-matching --with-filename 'end of the accounts' cluster/node-1/log/*.seg)
IFS=: read -r segment offset _ <<<"$found"
fallocate --punch-hole --offset $((offset - 65536)) --length "$(stat -c %s accounts)" "$segment"

for option in --dry-run --yes; do
    says 'restore or delete' keelfs recover --data cluster/node-1 "$option"
    is "$(echo {/.snapshots/first,/.snapshots/second,}/{accounts,links/.hidden})" \
        on_one_line sed -n 's/.*data is missing: //p' said
done

served recovered --data cluster/node-1
soon says 'not repaired: 1, in /' keelfs status

# The same after the record of the loss was damaged.
kill $!
wait $!
printf '\377' | dd of=cluster/node-1/log/lost bs=1 seek=9 conv=notrunc
served recovered --data cluster/node-1
soon says 'searching all files for missing data' cat recovered.log
soon says 'not repaired: 1, in /' keelfs status
no_match healthy said
exits_with 75 keelfs check
exits_with 75 keelfs check --repair
refused 'cannot back up' keelfs backup --to after.tar
keelfs join --data new --address "$NODE2"
served new --data new

keelfs rm /accounts
keelfs rm /links/.hidden
keelfs snapshot delete first
keelfs snapshot delete second
keelfs backup --to after.tar
soon has_only_voters
soon keelfs check
keelfs check --data
