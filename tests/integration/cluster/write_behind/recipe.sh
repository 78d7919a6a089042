# The manual's cron job records a run only when the files of the run are durable.
# The test defines the function `job`, which is that recipe with $MOUNT instead of /srv/shared.

mkdir mnt1/{locks,dies,lives}
install "$SOURCES/write_behind/make-report.sh" bin/make-report

# The mount is killed after the last write of the report.
export MOUNT=dies
mounted dies "$NODE1" -o write-behind
mount=$(mount_process dies)
PROCESS_TO_KILL=$mount refused 'sync: error' job
is '' cat mnt1/locks/report

# The mount survives.
export MOUNT=lives
mounted lives "$NODE1" -o write-behind
job
test -s mnt1/locks/report
seq 99 | cmp - mnt1/lives/report
