# `keelfs snapshot restore` undoes what `keelfs snapshot diff` shows, and respects quotas, locks and watchers.
# needs: root inotifywait

written_metrics() {
    keelfs metrics | grep ^keelfs_written
}

# The quota has no room for a second copy of the large file.
app=mnt1/q/app
mkdir -p "$app/d"
for file in edited saved gone mode d/{same,inner} lock; do
    echo "$file" >"$app/$file"
done
seq 200000 >"$app/large"
set_attribute quota 2M mnt1/q
index=$(keelfs snapshot create s)
is '' keelfs snapshot diff s

# The diff shows each kind of change, and a watcher can begin at the snapshot.
echo >>"$app/edited"
sed -i s/a/b/ "$app/saved"
rm "$app/gone"
chmod 600 "$app/mode"
mv "$app/d" "$app/e"
sed -i s/i/o/ "$app/e/inner"
touch "$app/new"
keelfs snapshot create t
keelfs snapshot diff s t | sed 's,/q/app/,,g' >changes
is 'renamed e d modified e/inner modified edited removed gone modified mode created new modified saved' on_one_line cat changes
says /q/app/edited head -n 1 <(keelfs watch / --since "$index")

# Refused commands change nothing.
refused --replace keelfs snapshot restore s /q/app
refused --replace keelfs snapshot restore s /q/app/edited
refused 'is a directory' keelfs snapshot restore s /q/app/gone --to /q --replace
refused 'would be deleted' keelfs snapshot restore s /q/app --to / --replace
keelfs backup --snapshot s --to s.tar
keelfs backup --since s.tar --to more.tar
refused quota keelfs snapshot restore s /q/app --to /q/copy
refused quota keelfs snapshot restore s /q/app/large --to /q/copy
for name in '' a/b .. ' s' $'a\nb' "$(printf %0256d 0)"; do
    refused 'choose a file name' keelfs snapshot create "$name"
done
refused exists keelfs snapshot create s
refused 'none of this name' keelfs snapshot delete u
is '' keelfs snapshot diff t

# inotify reports a restored file.
inotifywait -m "$app" >events 2>ready &
pids+=($!)
soon grep established ready
touch "$app/large"
written=$(written_metrics)
keelfs snapshot restore s /q/app/large --replace
soon grep 'MOVED_TO large' events

# The restore of the directory ends the holder of a lock there. Neither restore has copied data.
hold() {
    touch held
    sleep 600
}
export -f hold
keelfs lock /q/app/lock --ttl 10s -- bash -c hold &
holder=$!
pids+=("$holder")
soon test -e held
keelfs snapshot restore s /q/app --replace --force
is '' keelfs snapshot diff s
is "$written" written_metrics
exits_with 5 wait "$holder"
soon grep 'CREATE gone' events

# For a path on a mount, the error suggests the path in the cluster.
refused 'mean /q/app/gone?' keelfs history "$PWD/$app/gone"

# `doctor` and `status` report a missing schedule, and a schedule that fails at the limit of memory.
keelfs doctor >findings || true
grep 'no schedule' findings
says 'the newest is t' keelfs status
keelfs snapshot limit 1
refused 'limit of memory' keelfs snapshot create u
keelfs snapshot schedule often --every 1s --keep 1
soon says 'fails: often' keelfs status
refused 'fails: often' keelfs doctor
keelfs snapshot limit 1G
soon says 'the newest is often-2' keelfs status
