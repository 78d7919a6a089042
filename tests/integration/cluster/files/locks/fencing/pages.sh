# What a killed command of `keelfs lock` has stored in a mapped file does not overwrite the data of the next holder.
# needs: mounts python3 pgrep

program=$SOURCES/files/locks/fencing/program.py
mkdir away
keelfs mount "$NODE1" away 2>away.log &
mount=$!
mounts+=("$PWD/away")
soon mountpoint -q away

# The command stores `old` in a mapping, and does not sync it.
keelfs lock /l --ttl 4s -- python3 "$program" away killed none &
holder=$!
pids+=("$holder")
soon test -e killed.ready
guard=$(pgrep -P "$holder")
command=$(pgrep -P "$guard")

# The lock of `keelfs lock` expires, but the session of the paused mount does not.
kill -STOP "$mount"
kill -KILL "$holder"
printf new | keelfs lock /l --wait 100 -- keelfs write /killed.mapped || true
kill -CONT "$mount"
soon test ! -e "/proc/$command"
is new keelfs read /killed.mapped
is new cat away/killed.mapped

# A command that keeps its lock keeps its stores.
touch go
keelfs lock /l -- python3 "$program" away kept none
is old keelfs read /kept.mapped
