# 200 programs wait for one lock, half of them with a scoped certificate. So do five commands.
# needs: root mounts
export KEELFS_TLS=$PWD/cluster/keys/client
mkdir mnt1/jobs
keelfs keys client cluster/keys/authority scope --path /jobs
KEELFS_TLS=scope mounted scoped "$NODE1"

metric() { keelfs metrics | awk -v name="^keelfs_$1" '$0 ~ name { sum += $NF } END { print sum + 0 }'; }
questions() { metric 'request_duration_seconds_count.*"(run_query|await_change|await_locks)"'; }

exec 8>mnt1/jobs/lock 9>mnt1/log
flock 8
for _ in {1..100}; do
    for lock in mnt1/jobs/lock scoped/lock; do
        flock "$lock" echo granted >>results 8>&- 9>&- &
        pids+=($!)
    done
done
for _ in {1..5}; do
    keelfs lock /jobs/lock -- echo granted >>results 8>&- 9>&- &
    pids+=($!)
done
soon is 205 metric lock_waiters

# A waiter that asked after each entry would make these counts 100 and 200 for itself. The bounds leave room for a slow machine.
before=$(questions)
for _ in {1..100}; do
    echo line >&9
    sleep 0.03
done
beside=$(($(questions) - before))
note_count 'questions: 100 writes beside 205 waiters' $beside 0 100
test $beside -lt 2000
test ! -s results

exec 8>&- 9>&-
wait "${pids[@]}"
is 205 grep -c granted results
passing=$(($(questions) - before - beside))
note_count 'questions: a lock passes through 205 waiters' $passing 205 1500
test $passing -lt 8000
