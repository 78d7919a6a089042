# shellcheck shell=bash
# A stopped mount also stands for a disk that hangs.
set_up
server=$(mount_process)
kill -STOP "$server"
refused '/srv/shared does not respond' keelfs doctor --tls /srv/shared/app
grep -E '^[0-9]+\. keys: no result within' said
no_match 'kernel does not' said
kill -CONT "$server"
