# Writes to an open file and to new files in the directory $1, until a file `stop` exists there. Ends at the first error.
# shellcheck shell=sh

set -eu
cd "$1"
exec 3>>log
number=0
until [ -e stop ]; do
    echo "$number" >&3
    echo "$number" >new
    mv new last
    test "$(cat last)" = "$number"
    number=$((number + 1))
done
