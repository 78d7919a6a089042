# A command for `keelfs watch --exec`: prints the kinds of its events, and then `end`.
# shellcheck shell=sh

cut -f2 | uniq
echo end
