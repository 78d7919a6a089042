# In an interactive shell, a command under `keelfs lock` can read an answer from the terminal.
# needs: python3

# What is written to descriptor 3 is typed into that shell.
cp "$SOURCES/coordination/holders/ask.sh" .
mkfifo keyboard
HISTFILE='' timeout 500 python3 "$SOURCES/coordination/in_terminal.py" bash --norc -i <keyboard >terminal.log &
pids+=($!)
exec 3>keyboard

# gets_answer LINE [KEYS]: types the command line, then the keys, and then an answer, which must arrive.
gets_answer() {
    rm -f asks answer
    echo "$1" >&3
    soon test -e asks
    sleep 1
    printf %s "${2-}" >&3
    sleep 1
    echo yes >&3
    soon is yes cat answer
}

control_z=$'\032'
gets_answer 'keelfs lock /a -- sh ask.sh &' $'fg\n'
gets_answer 'keelfs lock /a -- timeout 200 sh ask.sh'
gets_answer 'keelfs lock /a -- keelfs lock /b -- sh ask.sh'
gets_answer 'keelfs lock /a -- sh ask.sh' "$control_z"
