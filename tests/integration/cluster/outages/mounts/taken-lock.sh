# Another machine takes a lock of a mount that is cut off. That ends all locks of the mount, but the other programs see no error.
# needs: namespaces python3 pgrep

mounted_behind_cable hard
mount=$(mount_process away)
mkdir away/app near
"${IN_NETWORK[@]}" keelfs mount "$KEELFS_NODES" near --background --log near.log -o nosharecache
mounts+=("$PWD/near")
stubborn plain
stubborn flock
holder=$!
stubborn unlinked
keeper=$!
python3 "$SOURCES/outages/mounts/flush_after_unlock.py" >flush.out &
pids+=($!)
soon grep -q locked flush.out

# A request that does not wait is enough.
cable down
soon flock --nonblock near/app/flock true
echo newer >near/app/state
cable up

# The append that was waiting has happened once.
continues plain
is stored sort -u plain.out
head -n "$(wc -l <plain.out)" near/app/plain >appended
seq "$(wc -l <appended)" | cmp - appended

# A file that an ended thread has opened is fenced too.
touch go
soon grep -q 'Input/output' flush.out
is newer cat near/app/state

# The status names the machine and the programs, as long as they run.
soon says "(process $holder" "${IN_NETWORK[@]}" keelfs status
has_said "a mount ($(uname -n), process $mount,"
has_said 'lost a lock'
has_said 'needs attention'
soon says "(process $keeper" "${IN_NETWORK[@]}" keelfs status
kill "$holder" "$keeper"
soon says healthy "${IN_NETWORK[@]}" keelfs status
