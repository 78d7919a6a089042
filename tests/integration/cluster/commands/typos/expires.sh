# A mistyped time of expiry deletes no file, and the log of the mount says why the value was refused.

# The mistakes: a date without dashes, a duration, milliseconds, and today's date.
echo keep >mnt1/file
for value in 20271225 3600 "$(date +%s)000" "$(date -u +%F)"; do
    refused 'Invalid argument' set_attribute expires "$value" mnt1/file
    soon grep -q "cannot set user.keelfs.expires to \"$value\": use a future date" cluster/mount-1.log
done

# A future date is accepted.
set_attribute expires 2100-01-01 mnt1/file
is 4102444800 attribute expires mnt1/file

# The file still exists. A space in the list of nodes does no harm.
KEELFS_NODES="$NODE5, $NODE1" is keep keelfs read /file
