# The exit codes of `status --check`, and the lines for cron with a mock of curl.
# needs: root mounts namespaces pgrep python3

cat >bin/curl <<END
#!/bin/sh
test ! -e "$PWD/offline" || exit 7
for url; do :; done
echo "\$*" >>"$PWD/\$url"
END
chmod +x bin/curl

# pass_minutes COUNT: does what cron would. The files `mail`, `ping` and `push` get what is sent in that time.
pass_minutes() {
    truncate --size 0 mail ping push
    for _ in $(seq "$1"); do
        sed -n 's/^\* .* root //p' <<<"${CRONTAB//\/run/$PWD}" | PING=ping PUSH=push sh >>mail 2>&1 || true
    done
}

verdict() {
    { keelfs status --check --json "$@" || true; } | python3 -c '
import json, sys
verdict = json.load(sys.stdin)
print(verdict["state"], *(problem["name"] for problem in verdict["problems"]))'
}

keelfs status --wait
soon says 'healthy; 1 more node may fail' keelfs status --check
has_said 'no nightly backup'
read -ra plugin < <(grep -o 'keelfs status.*' <<<"$PLUGINS")
is 3 grep -c -- "${plugin[*]}$" <<<"$PLUGINS"
soon says healthy "${plugin[@]}"

# --- a dead node
keelfs cluster kill 3
soon is 'attention node-down no-spare' verdict
exits_with 1 keelfs status --check
exits_with 5 keelfs status --wait 0
keelfs status

pass_minutes 3
no_match . mail push
is 3 grep -c . ping
touch offline
pass_minutes 1
head -n 1 mail | grep '^needs attention; node 3: .*keelfs cluster restart 3'
rm offline
pass_minutes 6
no_match . mail ping
is 1 grep -c 'node 3: ' push

keelfs cluster restart 3
keelfs status --wait
touch offline
pass_minutes 6
is 1 grep -c ^healthy mail
rm offline
pass_minutes 3
no_match . mail
is 1 grep -c healthy push
test -s ping

# --- a mount that no node watches
mounted client "$NODE1"
server=$(pgrep -f "^[^ ]*keelfs[^ ]* mount .* $PWD/client ")
is healthy verdict
kill -STOP "$server"
keelfs status --check >said || true
kill -CONT "$server"
has_said "needs attention; on $HOSTNAME, the mount at $PWD/client is down: it does not respond"
kill -KILL "$server"
soon refused 'is down: its process has ended' keelfs status --check
keelfs status --wait
unmounted client

echo "$NODE2:/ $PWD/client keelfs defaults 0 0" >fstab
echo "$NODE5:/ $PWD/of-another-cluster keelfs defaults 0 0" >>fstab
refused 'client is down: nothing is mounted there' unshare --mount sh -ec 'mount --bind fstab /etc/fstab; keelfs status --check'
no_match of-another-cluster said

# --- a mount that has read the request, and never replies
mkdir deaf
is 'it does not respond' unshare --mount python3 "$SOURCES/monitoring/deaf_mount.py" "$NODE1:/" deaf \
    sh -c 'keelfs status --check | grep -o "it does not respond"'

# --- all commands have the same list, and only unready nodes delay a reboot
keelfs mkdir /small
mounted mnt "$NODE1"
setfattr -n keelfs.quota -v 1M mnt/small
unmounted mnt
head -c 1000K /dev/zero | keelfs write /small/file
soon is 'attention quota-fills-up' verdict
says 'of its quota' keelfs status
says 'of its quota' keelfs top
refused 'of its quota' keelfs doctor
says 'of its quota' keelfs status --wait

# --- mistakes are never silent, and destroy nothing
echo precious >other
mkfifo pipe
for file in other pipe . missing/file; do
    says "$file" exits_with 2 keelfs status --check --news "$file"
    grep '^needs attention; .*of its quota' said
done
is precious cat other
exits_with 2 keelfs status --check --tls missing
exits_with 2 keelfs status --chek

# --- no majority, a frozen node, and no node
keelfs cluster kill 2 3
says 'only 1 of 3 nodes respond' exits_with 2 keelfs status --check
last=$(keelfs cluster status | awk '$1 == 1 { print $3 }')
kill -STOP "$last"
is 'unavailable no-answer' verdict --timeout 1s
kill -KILL "$last"
says unavailable exits_with 2 keelfs status --check --timeout 1s
