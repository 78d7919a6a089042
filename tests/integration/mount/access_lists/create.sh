# Creates each kind of file in the directory $1, with a umask that a default access list must override.
# shellcheck shell=sh

set -e
umask 077
cd "$1"
: >f
mkdir d
mkfifo p
ln -s f l
: >d/f
