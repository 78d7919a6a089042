# The manual's watcher lists the addresses of all services, and keeps its list while it cannot read them, with each toolbox.
# The test sets $DISCOVER to that recipe, with `link` instead of /srv/shared, and with the list in the working directory.
# needs: coreutils busybox

mkdir mnt1/services
for toolbox in "${TOOLBOXES[@]}"; do
    ln -s mnt1 link
    with_toolbox "$toolbox" eval "$DISCOVER"
    watcher=$!
    pids+=("$watcher")
    soon is '' cat backends

    # A name may be awkward, and a content need not end with a newline.
    printf 'b:1' >'mnt1/services/-b c=*'
    printf 'a:1\n' >mnt1/services/a
    soon is 'a:1 b:1' on_one_line cat backends

    # The mount is missing during a change.
    rm link
    rm mnt1/services/a
    soon test -e backends.new
    sleep 0.5
    is 'a:1 b:1' on_one_line cat backends
    ln -s mnt1 link
    soon is 'b:1' cat backends

    rm mnt1/services/*
    soon is '' cat backends
    kill "$watcher"
    wait "$watcher"
    rm link backends
done
