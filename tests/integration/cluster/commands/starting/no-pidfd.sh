# A sandbox may have no pidfds. The processes of a cluster are found all the same.
# needs: python3

without_pidfd() {
    python3 "$SOURCES/commands/starting/without_pidfd.py" "$@"
}

without_pidfd keelfs cluster restart 1
says '1 node stopped' without_pidfd keelfs cluster stop
says 'nothing was running' keelfs cluster stop
