# A start whose mount is refused says that the nodes keep running, and its last line has the command that stops them.
# Runs in a process namespace of its own, so no node survives. $KEELFS is the program, and $PORT the first of 40 free ports.
# shellcheck shell=bash
set -euxo pipefail
cd

ended=0
setpriv --bounding-set -sys_admin --inh-caps -sys_admin \
    "$KEELFS" cluster start --dir "Ann's cluster" --nodes 3 --base-port "$PORT" --cs733-base-port $((PORT + 20)) 2>said || ended=$?
cat said
[ $ended = 1 ]
grep 'needs the capability SYS_ADMIN' said
tail -n 1 said | grep '^3 nodes keep running'
sh -c "$(sed -n '$s/.*run: //p' said)" | grep '^3 nodes stopped'
