# Creates the file $1 to show that its mount namespace exists, and keeps the namespace alive.
# shellcheck shell=sh

touch "$1"
exec sleep 600
