# A mistyped time of expiry deletes no file, and the log of the mount says why the value was refused.

# The mistakes: a date without dashes, a duration, milliseconds, and today's date.
echo keep >mnt1/file
for value in 20271225 3600 "$(date +%s)000" "$(date -u +%F)"; do
    refused 'Invalid argument' set_attribute expires "$value" mnt1/file
    soon grep -q "cannot set user.keelfs.expires to \"$value\": use a future date" cluster/mount-1.log
done

# A duration with two meanings, and a default without its word.
refused 'minutes or months' keelfs ttl /file 5M
refused 'Invalid argument' set_attribute ttl 5M mnt1/file
soon grep -q 'to "5M": M could mean minutes or months' cluster/mount-1.log
mkdir mnt1/uploads
refused 'Invalid argument' set_attribute default-ttl 1h mnt1/uploads
soon grep -q 'to "1h": use a duration and a word' cluster/mount-1.log

# A content whose first line was forgotten stays out of the log, also under a mistyped name.
for name in cas stage cas-staged cass; do
    refused 'Invalid argument' set_attribute $name password=hunter2 mnt1/file
    soon grep -q "cannot set user.keelfs.${name}[: ]" cluster/mount-1.log
done
no_match hunter2 cluster/*.log

# A future date is accepted.
set_attribute expires 2100-01-01 mnt1/file
is 4102444800 attribute expires mnt1/file

# The file still exists. A space in the list of nodes does no harm.
KEELFS_NODES="$NODE5, $NODE1" is keep keelfs read /file
