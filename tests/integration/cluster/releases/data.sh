# The five nodes of each release start with this program, and show the tree and the snapshots that the release has shown.

use_private_network
find_samples data.tar.zst 11
mkdir mnt
trap 'keelfs cluster stop --dir stored/cluster || true; end_mounts_and_processes' EXIT

for sample in "${SAMPLES[@]}"; do
    unpack "$sample/data.tar.zst"
    keelfs cluster start --dir stored/cluster --mount 1=mnt -o snapshots=root --timeout 5m
    shows "$sample/manifest.jsonl.xz" mnt
    # The samples have snapshots since 0.5.0.
    if [[ ${sample##*/} != 0.[12].* ]]; then
        shows "$sample/snapshots.jsonl.xz" --snapshots mnt/.snapshots/{first,'second one',third}
        says yearly keelfs snapshot schedule
    fi
    # Up to 0.12.0, snapshots omit expiring files, which a rollback must not delete for that reason.
    if [ "${sample##*/}" = 0.12.0 ]; then
        keelfs backup /uploads --snapshot third --to third.tar
        refused 'would delete /uploads/' keelfs snapshot restore third /uploads --replace --force
        refused 'would delete /uploads/' keelfs restore third.tar /uploads --replace --force
        refused 'lacks the expiring files' keelfs backup /uploads --since third.tar --to later.tar
    fi
    keelfs check --data
    unmounted mnt
    keelfs cluster kill --dir stored/cluster 1 2 3 4 5
done
