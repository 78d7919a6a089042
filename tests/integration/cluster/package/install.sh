# shellcheck shell=sh
# The package installs valid files, and starts nothing.
dpkg --verify keelfs
bash -n /usr/share/bash-completion/completions/keelfs
systemd-analyze verify --man=no /usr/lib/systemd/system/keelfs*.service /usr/lib/systemd/system/keelfs*.timer
[ ! -e /var/lib/keelfs.pid ]
