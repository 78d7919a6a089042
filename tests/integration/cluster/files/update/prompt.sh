# Starts an interactive bash on a terminal, for the script that follows. Its prompt shows the latest exit code.

# press KEYS: types the keys, and waits for a prompt or a question. The file `said` then has what the terminal has shown meanwhile.
press() {
    : >said
    printf %s "$1" >&7
    soon grep -qE '(\[y/N\]|ended [0-9]+>) $' said
}

# asks LINE: after this line, the terminal shows a question.
asks() {
    press "$1"$'\n'
    has_said '[y/N]'
}

# ends_with CODE LINE: after this line, the prompt returns without a question.
ends_with() {
    press "$2"$'\n'
    has_said "ended $1>"
}

# goes_on LINE: the line replaces the content of mnt1/f with `new`, with a warning instead of a question.
goes_on() {
    echo old >mnt1/f
    ends_with 0 "$1"
    has_said 'has not read its input, and its output replaces mnt1/f'
    is new cat mnt1/f
}

mkfifo keys
# A command in the background would ignore Ctrl-C.
SHELL=$BASH env --default-signal script -qfec "PS1='ended \$?> ' HISTFILE= exec bash --norc --noediting -i" /dev/null <keys >>said &
pids+=($!)
exec 7>keys
soon grep -q 'ended 0> ' said
