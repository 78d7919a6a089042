# No node watches the mount of a trial cluster.

echo content >mnt1/file
soon says healthy keelfs status --check
kill -KILL "$(keelfs sessions | sed -n 's/.*, process \([0-9]*\), mount .*/\1/p')"

soon refused "its mount at $PWD/mnt1 is down" keelfs status --check
has_said 'needs attention'
says missing keelfs cluster status
advice=$(sed -n 's/.*to mount again, run .\(.*\).$/\1/p' said)
eval "$advice"
is content cat mnt1/file
soon says healthy keelfs status --check
