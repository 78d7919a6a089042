# `--dry-run` changes nothing, and lists what the restore then does.
# needs: root

mkdir -p mnt1/app/{gone,kept}
for file in gone/file kept/{same,written,chmodded} becomes-directory; do
    echo old >"mnt1/app/$file"
done
keelfs snapshot create s
keelfs backup /app --to full.tar

rm -r mnt1/app/{gone,becomes-directory}
mkdir mnt1/app/{added,becomes-directory}
touch mnt1/app/added/file
echo new >mnt1/app/kept/written
chmod 600 mnt1/app/kept/chmodded
keelfs backup /app --since full.tar --to changes.tar
keelfs snapshot create before

# listed CHANGE COMMAND…: prints the paths with this change.
listed() {
    "${@:2}" --dry-run | awk -v change="$1" '$1 == change { print $2 }' | xargs
}

rollback=(keelfs snapshot restore s /app --replace)
from_archive=(keelfs restore full.tar /app --replace)
is '/app/gone /app/gone/file' listed appear "${rollback[@]}"
is '/app/gone /app/gone/file' listed appear "${from_archive[@]}"
is '/app/added /app/added/file' listed disappear "${rollback[@]}"
is '/app/added /app/added/file' listed disappear "${from_archive[@]}"
is '/app/becomes-directory /app/kept/chmodded /app/kept/written' listed change "${rollback[@]}"
is '/app/becomes-directory /app/kept/chmodded /app/kept/written' listed change "${from_archive[@]}"
says 'dry run: 0 would appear, 0 would change, 0 would disappear' "${from_archive[@]}" --then changes.tar --dry-run
says '2 would appear, 0 would change, 0 would disappear' keelfs snapshot restore s /app --missing --dry-run
is /app/kept/written listed change keelfs snapshot restore s /app/kept/written --replace
is '' listed change keelfs snapshot restore s /app/kept/same --replace
says '8 would appear' keelfs snapshot restore s /app --to /copy --dry-run
says '8 would appear' keelfs restore full.tar /copy --dry-run
says '"change": "disappear"' "${rollback[@]}" --dry-run --json

# What the restore would refuse is refused.
refused --replace keelfs snapshot restore s /app --dry-run
refused --replace keelfs restore full.tar /app --dry-run
head -c 3000 full.tar | refused 'cannot restore' keelfs restore - /copy --dry-run

is '' keelfs snapshot diff before
"${rollback[@]}"
says '0 would appear, 0 would change, 0 would disappear' "${rollback[@]}" --dry-run
