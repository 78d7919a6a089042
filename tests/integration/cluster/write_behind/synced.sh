# Data that a program has synced survives the end of its mount. Each paragraph writes 200 KiB.
# needs: mounts python3 pgrep

mkdir mnt1/d

# The mount is killed after fsync, and after writes with O_DSYNC.
for flag in conv=fsync oflag=dsync; do
    name=${flag#*=}
    mounted "$name" "$NODE1" -o write-behind=10s
    mount=$(mount_process "$name")
    dd if=/dev/zero of="$name/d/$name" bs=1k count=200 "$flag"
    kill -KILL "$mount"
done

# The mount is killed after copy_file_range with O_SYNC.
mounted copy "$NODE1" -o write-behind=10s
head -c 1024 /dev/zero >copy/d/source
python3 "$SOURCES/write_behind/copy_and_kill.py" "$(mount_process copy)"

# Unmounting syncs too.
mounted last "$NODE1" -o write-behind
dd if=/dev/zero of=last/d/last bs=1k count=200
unmounted last

for name in fsync dsync copy last; do
    is 204800 stat -c %s "mnt1/d/$name"
done
