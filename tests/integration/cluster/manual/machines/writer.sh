#!/bin/sh
# writer.sh NAME: appends numbers and replaces a file, until the file `stop` exists. Ends at the first error.
set -eu
cd /srv/shared
number=0
while [ ! -e stop ]; do
    number=$((number + 1))
    echo $number >>"log-$1"
    echo $number >"new-$1"
    mv "new-$1" "last-$1"
done
[ "$(cat "last-$1")" = $number ]
