# needs: mounts python3

mounted behind "$NODE1" -o "write-behind,metrics=$NODE2"
python3 "$SOURCES/load/kernel_requests.py" behind mnt1 "$NODE2" >counts
while read -r job count least most; do
    note_count "requests of the kernel: $job" "$count" "$least" "$most"
done <counts
