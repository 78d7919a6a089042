# A command for `keelfs watch --exec`: fails while the file `broken` exists, and otherwise prints its events.
# shellcheck shell=sh

if [ -e broken ]; then
    echo "failed $(tail -n 1)"
    exit 1
fi
cat
