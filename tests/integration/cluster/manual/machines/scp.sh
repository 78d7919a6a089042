#!/bin/sh
# scp [OPTION…] FILE… HOST:[PATH]: always copies as with -rp. The files must be below $MACHINES, which all machines see.
while [ "${1#-}" != "$1" ]; do
    shift
done
sources=
while [ $# -gt 1 ]; do
    sources="$sources $(realpath "$1")"
    shift
done
host=${1%%:*}
path=${1#*:}
exec ssh "$host" cp -rp "$sources" "${path:-.}"
