# two-readers.sh COMMAND…: the command reads a line from the terminal. The next program must be able to read the second line.
# shellcheck shell=sh

"$@" | sed 's/^/first:/'
sed -e 's/^/second:/' -e q
