# A mount with `write-behind` loses no accepted write when the disk of its node fills up.
# needs: mounts

mounted behind "$NODE1" -o write-behind
start_writer behind/d

# The ballast is larger than the disk. The writer may run out of space too.
fallocate -l 2G disk-1/ballast || true
refused 'No space' dd if=/dev/zero of=behind/d/large bs=64k count=5000
accepted_bytes=$(grep -oP '^\d+(?= bytes)' said)
stop_writer || true

# Another mount has exactly the writes that succeeded.
keelfs sync behind
is "$accepted_bytes" stat -c %s mnt1/d/large
cmp completed mnt1/d/log
rm behind/d/large
