# Threads of the kernel do the work of all loop devices. A loss concerns the devices whose files had changes in the queue.
# needs: root mounts python3 pgrep

# attach FILE: creates the file, and a loop device for it. $device is that device.
attach() {
    truncate --size 8M "$1"
    device=$(losetup --find --show "$1")
    devices+=("$device")
}

write_and_flush() {
    dd if=/dev/zero of="$1" bs=4K count=1 conv=fsync
}

if [ ! -e /dev/loop-control ]; then
    echo "SKIPPED: kernel: no loop devices" >&2
    exit
fi
if [ "$(cat /proc/2/comm)" != kthreadd ]; then
    echo "SKIPPED: kernel: its threads are hidden in this pid namespace" >&2
    exit
fi
devices=()
trap 'losetup --detach "${devices[@]}"; end_mounts_and_processes' EXIT
mounted away "$NODE1" -o write-behind=10s,timeout=5min
mount=$(mount_process away)
mkdir away/app
attach away/app/image
old=$device
keelfs sync away/app
python3 - "$old" <<'END' &
import mmap, os, sys, time
device, block = os.open(sys.argv[1], os.O_WRONLY | os.O_DIRECT), mmap.mmap(-1, 512)
with open("completed", "a", buffering=1) as completed:
    while True:
        os.pwrite(device, block, 0)
        print(file=completed)
        time.sleep(0.001)
END
pids+=($!)
soon test -s completed

with_queue STOP "$mount"
keelfs stat /app/image --timeout 2min
kill -CONT "$mount"
soon grep -q 'changes are lost' away.log

refused Input/output write_and_flush "$old"
attach away/app/new-image
write_and_flush "$device"
