# Each sync of every node takes a second, which is longer than a lease and than an election timeout.
# needs: root mounts strace
mkdir mnt1/site mnt1/logs
echo page >mnt1/site/index
exec 9>mnt1/logs/log
is page cat mnt2/site/index

for node in $(keelfs cluster status | awk '$1 ~ /^[123]$/ { print $3 }'); do
    thread=$(grep -l 'log writer' "/proc/$node"/task/*/comm | cut -d / -f 5)
    strace -qq -o "$node.syncs" -p "$thread" -e trace=fdatasync -e inject=fdatasync:delay_enter=1s 9>&- &
    pids+=($!)
    soon grep -q 'TracerPid:.[1-9]' "/proc/$thread/status"
done

(for _ in {1..5}; do echo line >&9; done) &
writer=$!
reads=0
while kill -0 $writer; do
    is page cat mnt2/site/index
    reads=$((reads + 1))
    sleep 0.1
done
wait $writer
exec 9>&-
note_count 'reads, ten a second, beside five writes on slow disks' $reads 40 120
grep -q DELAYED ./*.syncs

keelfs cluster kill leader
echo elected | keelfs write /after --node "$NODE1,$NODE2,$NODE3" --timeout 2m
