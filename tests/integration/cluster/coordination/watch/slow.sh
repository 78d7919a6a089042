# A command for `keelfs watch --exec`: prints its events, and runs until the file `go` exists. Prints `twice` if two runs overlap.
# shellcheck shell=sh

mkdir running || echo twice
cat
until [ -e go ]; do
    sleep 0.05
done
rmdir running
echo end
