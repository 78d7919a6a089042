# needs: root python3

waits=$(python3 "$SOURCES/load/starved_job.py" mnt1/app mnt2/app)
# Without the rule, each of the five rounds waits.
test "$waits" -lt 5
note_count 'waits for a starved job: 5 renames' "$waits" 0 2
