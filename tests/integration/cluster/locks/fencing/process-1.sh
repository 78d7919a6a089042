# shellcheck shell=bash
unshare --pid --fork --mount-proc --kill-child keelfs lock /l --ttl 4s -- flock running sleep 100 &
container=$!
soon test -e running
holder=$(pgrep -P $container)

kill -STOP "$holder"
keelfs lock /l --wait 100 -- flock --nonblock running touch alone || true
kill -CONT "$holder"
test -e alone

code=0
wait $container || code=$?
[ $code = 5 ]
