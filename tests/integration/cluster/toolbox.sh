#!/bin/sh
# toolbox.sh NAME DIRECTORY: links the basic commands of `uutils` or `busybox` into the directory. `native` links nothing.
#
# The list is fixed, so that a command that the toolbox lacks fails, instead of being found later in PATH. The toolbox itself comes
# from PATH, so another version can be tried by putting it first.
set -eu

commands='base64 basename cat chgrp chmod chown cksum comm cp cut date dd df dirname du env expr head id install ln ls md5sum mkdir
    mkfifo mktemp mv nohup od paste readlink realpath rm rmdir seq sha256sum shuf sleep sort split stat sync tac tail tee timeout
    touch tr truncate uname uniq wc'

case $1 in
    native) exit 0 ;;
    uutils) program=coreutils ;;
    busybox) program=busybox commands="$commands awk find grep sed sh xargs" ;;
    *) echo "unknown toolbox: $1" >&2; exit 2 ;;
esac
if ! path=$(command -v "$program"); then
    echo "$program is missing; scripts/test --slow installs it" >&2
    exit 1
fi
for command in $commands; do
    ln -sf "$path" "$2/$command"
done
