# The backup and the increment of each release are restored into one new cluster.

find_samples backups.tar.xz 10
mounted mnt "$NODE1"

for sample in "${SAMPLES[@]}"; do
    unpack "$sample/backups.tar.xz"
    keelfs restore stored/full.tar "/${sample##*/}" --then stored/changes.tar
    shows "$sample/manifest.jsonl.xz" --restored "mnt/${sample##*/}"
done
