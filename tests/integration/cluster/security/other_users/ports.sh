# needs: root mounts

# as_user ID COMMAND…
as_user() {
    setpriv --reuid "$1" --regid "$1" --clear-groups "${@:2}"
}

# send ID ADDRESS TEXT: sends the text as this user, and prints the first line of the response.
send() {
    # shellcheck disable=SC2016 # for the inner shell
    as_user "$1" bash -c '{ printf "$1" >&3; head -n 1 <&3; } 3<>"/dev/tcp/${0/://}"' "$2" "$3"
}

# get ID PATH: prints the status of a request to the node's HTTP server.
get() {
    send "$1" "$NODE4" "GET $2 HTTP/1.1\r\nHost: localhost\r\n\r\n"
}

# start_own OPTION…: starts the node of user 1000.
start_own() {
    setpriv --reuid 1000 --regid 1000 --clear-groups bin/for-users serve --data own --cs733-listen "$NODE3" --metrics "$NODE4" "$@" &
    node=$!
    pids+=("$node")
    soon keelfs write /note /dev/null --node "$NODE2"
}

# with_last_descriptor COMMAND…: meanwhile, the node can accept a connection, but open nothing else.
with_last_descriptor() {
    local free=0 ended=0
    while [ -L "/proc/$node/fd/$free" ]; do
        free=$((free + 1))
    done
    as_user 1000 prlimit --pid "$node" --nofile=$((free + 1)):
    "$@" || ended=$?
    as_user 1000 prlimit --pid "$node" --nofile="$(ulimit -Hn):"
    return $ended
}

chmod 755 .
cp "$(readlink -f bin/keelfs)" bin/for-users

# Another user reaches root's trial cluster only through the mount, which checks the modes.
echo public >mnt1/file
is 700 stat -c %a cluster
refused 'serves only root, and not user 1001' as_user 1001 bin/for-users rm /file
refused 'use sudo' as_user 1001 env -u KEELFS_NODES bin/for-users rm /file
refused 'use sudo' as_user 1001 bin/for-users cluster status
is public as_user 1001 cat mnt1/file

# A directory from an earlier release is closed at the next start.
chmod 755 cluster
keelfs cluster start
is 700 stat -c %a cluster

keelfs init --data own --address "$NODE2"
chown -R 1000 own
start_own
for user in 0 1000; do
    is note as_user $user bin/for-users ls / --node "$NODE2"
    says CONTENTS send $user "$NODE3" 'read note\r\n'
    says '200 OK' get $user /download/note
done
refused 'only root and user 1000' as_user 1001 bin/for-users ls / --node "$NODE2"
says ERR_ACCESS_DENIED send 1001 "$NODE3" 'delete note\r\n'
says '403 Forbidden' get 1001 /download/note
says '200 OK' get 1001 /metrics
is note keelfs ls / --node "$NODE2"

# A node that cannot find the user denies nobody for good. An earlier connection may free a second descriptor.
soon says ERR_INTERNAL with_last_descriptor send 0 "$NODE3" 'read note\r\n'
soon says '503 Service Unavailable' with_last_descriptor get 0 /download/note
says CONTENTS send 0 "$NODE3" 'read note\r\n'

# The operator can trust everybody.
kill "$node"
wait "$node"
start_own --insecure-no-tls
is note as_user 1001 bin/for-users ls / --node "$NODE2"
says CONTENTS send 1001 "$NODE3" 'read note\r\n'
says '200 OK' get 1001 /download/note
kill "$node"
wait "$node"

# The cs733 protocol knows no certificates, so those of the node do not open it.
keelfs keys create authority
keelfs keys node authority keys
chown -R 1000 keys
export KEELFS_TLS=$PWD/keys
start_own --tls keys
is note keelfs ls / --node "$NODE2"
says ERR_ACCESS_DENIED send 1001 "$NODE3" 'read note\r\n'
