# The manual's cron job records a run only when the files of the run are durable, with the commands of each toolbox.
# The test defines the function `job`, which is that recipe with $MOUNT instead of /srv/shared.
# needs: mounts pgrep coreutils busybox

mkdir mnt1/locks
install "$SOURCES/write_behind/make-report.sh" bin/make-report

for toolbox in "${TOOLBOXES[@]}"; do
    mkdir mnt1/{dies,lives}-"$toolbox"

    # The mount is killed after the last write of the report.
    export MOUNT=dies-$toolbox
    mounted "$MOUNT" "$NODE1" -o write-behind
    mount=$(mount_process "$MOUNT")
    PROCESS_TO_KILL=$mount refused 'cannot sync' with_toolbox "$toolbox" job
    is '' cat mnt1/locks/report

    # The mount survives.
    export MOUNT=lives-$toolbox
    mounted "$MOUNT" "$NODE1" -o write-behind
    with_toolbox "$toolbox" job
    test -s mnt1/locks/report
    seq 99 | cmp - "mnt1/$MOUNT/report"
    rm mnt1/locks/report
done
