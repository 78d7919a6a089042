# A working directory that was removed is empty, accepts no new file, and has no path.
# shellcheck shell=sh

# The test removes the directory between these two lines.
echo ready
read -r _

if ! names=$(ls) && [ -z "$MAY_BE_STALE" ]; then
    exit 2
fi
if [ -n "$names" ]; then
    exit 3
fi
if (: >file) 2>/dev/null; then
    exit 4
fi

# After a removal on another mount, the kernel may still know the old path.
if [ -n "$SAME_MOUNT" ]; then
    if /bin/pwd -P 2>/dev/null; then
        exit 5
    fi
fi
