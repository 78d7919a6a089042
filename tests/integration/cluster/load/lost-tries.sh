# A rival wins while the filter runs, first in place and then by a rename. Only the third try may store its content.
# needs: mounts

written_mib() {
    keelfs metrics | awk '$1 == "keelfs_written_bytes_total" { print int($2 / 2^20) }'
}

cat >filter <<'END'
cat >/dev/null
head -c 1M /dev/zero
echo >>tries
case $(wc -l <tries) in
    1) echo second >mnt1/file ;;
    2) echo third >mnt1/new && mv mnt1/new mnt1/file ;;
esac
END
echo first >mnt1/file
says '"tries": 3' keelfs update mnt1/file --rename --json --timeout 5min -- sh filter
is 1 written_mib

# A file above the limit is refused before it is read.
truncate --size 2G mnt1/large
(
    ulimit -d 500000
    refused 'limited to 1G' keelfs update mnt1/large --rename -- cat
)
