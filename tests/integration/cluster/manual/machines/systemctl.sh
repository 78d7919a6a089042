#!/bin/sh
# systemctl [OPTION…] VERB [UNIT]: starts and stops the node with the commands of its unit. tests/run/machines has the real systemd.

setting() {
    sed -n "s/^$1=//p" /usr/lib/systemd/system/keelfs.service
}

# The last thread releases the lock of the data directory.
is_running() {
    grep -qs '^State:.[^Z]' "/proc/$MAINPID"/task/*/status
}

stop() {
    if is_running; then
        kill "$MAINPID"
    fi
    while is_running; do
        sleep 0.1
    done
}

# As systemd does for Type=notify, this waits until the node reports that it is ready.
start() {
    if [ ! -e /run/notify ]; then
        setsid nc -lkuU /run/notify >>/run/notified 2>&1 </dev/null &
    fi
    until [ -e /run/notify ]; do
        sleep 0.1
    done
    : >/run/notified

    # shellcheck disable=SC2046 # the setting is a command with its arguments
    NOTIFY_SOCKET=/run/notify setsid $(setting ExecStart) >>/var/lib/keelfs.log 2>&1 </dev/null &
    MAINPID=$!
    echo $MAINPID >/var/lib/keelfs.pid
    until grep -q READY=1 /run/notified; do
        is_running || exit 1
        sleep 0.1
    done
}

MAINPID=$(cat /var/lib/keelfs.pid 2>/dev/null)
while [ "${1#-}" != "$1" ]; do
    shift
done
if [ "$2" = -- ] || [ "$2" = --now ]; then
    set -- "$1" "$3"
fi
# The other units of the package do nothing here.
case $2:${4-} in
    keelfs-* | --value:keelfs-*) exit 0 ;;
esac
case $1 in
    daemon-reload) ;;
    # No unit is ordered after a mount, and no engine runs. Other properties are unknown.
    show) [ "${2#--property=Id,}" != "$2" ] ;;
    reload) eval "$(setting ExecReload)" ;;
    kill) kill -s "${3#--signal=}" "$MAINPID" ;;
    try-restart)
        if is_running; then
            stop
            start
        fi
        ;;
    enable | restart)
        stop
        start
        ;;
    start)
        if [ "$2" = keelfs ]; then
            start
        else
            mount "$2"
        fi
        ;;
    disable | stop) stop ;;
    *) exit 1 ;;
esac
