# needs: root python3

python3 "$SOURCES/load/starved_job.py" mnt1/app mnt2/app
