# The command of a stopped `keelfs lock` ends in time, even if `keelfs lock` is process 1 of a container.
# needs: namespaces pgrep

# The command locks the local file `running` for as long as it runs.
unshare --pid --fork --mount-proc --kill-child keelfs lock /l --ttl 4s -- flock running sleep 100 &
container=$!
soon test -e running
holder=$(pgrep -P "$container")

# The next holder finds that file unlocked.
kill -STOP "$holder"
keelfs lock /l --wait 100 -- flock --nonblock running touch alone || true
kill -CONT "$holder"
test -e alone

# The first holder reports that it has lost the lock.
exits_with 5 wait "$container"
