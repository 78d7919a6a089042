# A silent mount keeps its queued changes and its locks until another client needs them.
# needs: mounts pgrep

take_lock() {
    exec 3>away/lock
    flock 3
}

write_under_lock() {
    echo still locked >&3
}

mounted away "$NODE1" -o write-behind=10s,timeout=5min
mount=$(mount_process away)
start_writer away/d
in_two_steps take_lock write_under_lock

# The mount is stopped for more than its 10 seconds. Another client changes only an unrelated file.
with_queue STOP "$mount"
soon says 'is silent, and may have unsent changes in /d' keelfs status
says 'needs attention' keelfs status
echo unrelated >mnt1/other
sleep 3

# The mount continues, and has lost nothing.
kill -CONT "$mount"
stop_writer
keelfs sync away
cmp completed mnt1/d/log
says healthy keelfs status
second_step

# A request for a lock needs the mount, even if it does not wait, and the file is not borrowed.
rm completed
start_writer away/e
in_two_steps take_lock true
with_queue STOP "$mount"
soon says 'is silent' keelfs status
flock --nonblock mnt1/lock touch locked || true
kill -CONT "$mount"
test -e locked
