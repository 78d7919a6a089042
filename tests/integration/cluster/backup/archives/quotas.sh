# A quota judges a restore by its result, not by the space that the restore needs meanwhile.
# needs: root

# /teams has no room for a second copy of its data, and /teams/a already exceeds its own quota.
mkdir -p mnt1/links mnt1/teams/{a,b}
touch mnt1/links/0
seq -f mnt1/links/%g 1000 | xargs -n 1 link mnt1/links/0
head -c 3M /dev/urandom >mnt1/teams/a/data
set_attribute quota 4M mnt1/teams
set_attribute quota 1M mnt1/teams/a

# Quotas elsewhere do not hinder the restore of a file with many names.
keelfs backup /links | keelfs restore - /copy
is 1001 stat -c %h mnt1/copy/0

# A replacement fits, and brings back the saved quota.
keelfs backup /teams/a --to a.tar
keelfs backup /teams/a --since a.tar --to more.tar
set_attribute quota 2M mnt1/teams/a
says 'was 2097152, and is now that of the backup: 1048576' keelfs restore a.tar /teams/a --replace

# A second copy does not fit, and leaves neither files nor quotas behind.
refused 'more than a quota' keelfs restore a.tar /teams/new
refused 'more than a quota' keelfs restore a.tar /teams/new --then more.tar
refused 'more than a quota' keelfs restore a.tar /teams/b --then more.tar
is 'a b' on_one_line ls -A mnt1/teams
is '' ls -A mnt1/teams/b
keelfs metrics >metrics.txt
grep -x 'keelfs_quotas 2' metrics.txt
grep -E '^keelfs_quota_fullest_ratio 3(\.0)?$' metrics.txt
