# Runs `keelfs top` in a terminal, types standard input there after the first report, and prints all output of the terminal.

# The test compares the terminal's settings before and after. The trap lets this shell survive Ctrl-C.
in_terminal() {
    trap : INT
    stty -a
    "$KEELFS" top --dir "$DIR"
    local code=$?
    echo
    echo "ended $code"
    stty -a
}
export -f in_terminal

type_keys() {
    until grep -qs healthy "$DIR/screen"; do
        sleep 0.1
    done
    cat
}

type_keys | SHELL=$BASH script -qefc in_terminal "$DIR/screen"
rm "$DIR/screen"
