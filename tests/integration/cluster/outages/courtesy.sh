# shellcheck shell=bash disable=SC2154
mounted away "$at1" -o write-behind=10s,timeout=5min
mount=$(process away)
holding away/d
in_two_steps 'exec 3>away/lock; flock 3' 'echo still locked >&3'

with_queue STOP "$mount"
soon says 'is silent, and may have unsent changes in /d' keelfs status
says 'needs attention' keelfs status
echo unrelated >mnt1/other
sleep 3
kill -CONT "$mount"
touch stop
wait "$writer"
sync away
cmp completed mnt1/d/log
says healthy keelfs status
second_step

# A request for a lock needs the mount, even if it does not wait, and the file is not borrowed.
rm completed
holding away/e
in_two_steps 'exec 3>away/lock; flock 3' true
with_queue STOP "$mount"
soon says 'is silent' keelfs status
flock --nonblock mnt1/lock touch locked || true
kill -CONT "$mount"
test -e locked
