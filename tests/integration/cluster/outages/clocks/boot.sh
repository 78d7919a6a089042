# A machine boots with a date at which keys are not valid.

keelfs keys create authority
keelfs keys node authority keys
keelfs keys client authority client
export KEELFS_TLS=$PWD/client

# mount_with_clock NAME KEYS: mounts as a line of fstab with the option bg does.
mount_with_clock() {
    mkdir "$1"
    mounts+=("$PWD/$1")
    "${WITH_CLOCK[@]}" keelfs mount "$NODE2" "$1" --tls "$2" --background --log "$PWD/$1.log" -o bg,retry=3,nosharecache
}

# The clock is so far ahead that the keys look expired. A user gets the error at once.
set_clock +20y
start_node --tls keys
exits_with 78 wait "$SERVER"
mkdir attended
refused 'has expired' "${WITH_CLOCK[@]}" keelfs mount "$NODE2" attended

# Under systemd, the node waits. A reload does not end the wait, but a stop does.
NOTIFY_SOCKET=$PWD/no-systemd start_node --tls keys
soon grep 'waiting for the clock.*has expired.*new certificate' node.log
kill -HUP "$SERVER"
set_clock -5y
soon grep 'waiting for the clock.*not valid yet' node.log
kill "$SERVER"
wait "$SERVER"

# The clock is behind.
mounts+=("$PWD/beside")
start_node --tls keys --mount beside
mount_with_clock early client
soon grep 'waiting for the clock.*not valid yet' node.log
soon grep 'waits for the clock.*not valid yet' early.log
set_clock +0
soon keelfs mkdir /made
soon test -d beside/made
soon test -d early/made

# Only the clock of a mount is behind. Its own keys are old enough, but it refuses those of the node.
unmounted early
unmounted beside
kill "$SERVER"
wait "$SERVER"
set_clock -6y
"${WITH_CLOCK[@]}" keelfs keys client authority old
served right --data data --tls keys
soon keelfs ls /
set_clock -5y
mount_with_clock refusing old
soon grep 'waits for the clock.*handshake.*not valid yet' refusing.log
set_clock +0
soon test -d refusing/made
