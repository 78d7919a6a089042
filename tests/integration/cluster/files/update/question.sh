# shellcheck disable=SC2016 # the shell on the terminal expands the typed lines
# needs: mounts

for update in 'keelfs update mnt1/f' 'keelfs update mnt1/f --rename'; do
    # Only a yes replaces the content.
    echo old >mnt1/f
    version=$(attribute version mnt1/f)
    for keys in $'n\n' $'\n' $'what?\n' $'\cD'; do
        asks "$update -- printf '%d file left unchanged\n' 1"
        has_said '| 1 file left unchanged'
        press "$keys"
        has_said 'ended 1>'
        has_said 'ruff format -'
        has_said --ignore-input
    done
    asks "$update -- echo new"
    press $'\cC'
    has_said 'ended 130>'
    is "$version" attribute version mnt1/f
    is f ls -A mnt1
    asks "$update -- echo new"
    ends_with 0 y
    is new cat mnt1/f

    # While the question waits, the file is not open, and others can update it. The same output needs no second yes.
    asks "$update --json -- sh -c 'echo \$PPID >pid; echo mine'"
    is '' find "/proc/$(cat pid)/fd" -lname "$PWD/mnt1*"
    keelfs update mnt1/f -- sed s/new/theirs/
    ends_with 0 y
    has_said '"tries": 2'
    is mine cat mnt1/f

    # A yes does not hold for another output.
    asks "$update -- sed s/^/my-/ mnt1/f"
    echo theirs >mnt1/f
    asks y
    has_said 'has changed meanwhile'
    has_said '| my-theirs'
    echo third >mnt1/f
    asks y
    press $'\cC'
    has_said 'ended 130>'
    is third cat mnt1/f

    # Nor does a yes overwrite another update, or bring back a removed file.
    asks "$update --timeout 0 -- echo new"
    echo theirs >mnt1/f
    ends_with 3 y
    is theirs cat mnt1/f
    asks "$update -- echo new"
    rm mnt1/f
    ends_with 4 y
    is '' ls -A mnt1

    # Nothing is asked or said if no content can be lost, if the command is a filter, or with the flag.
    for arguments in '--create -- echo old' '-- sed s/old/older/' '--ignore-input -- echo new'; do
        ends_with 0 "$update $arguments"
        no_match keelfs: said
    done
    is new cat mnt1/f
    : >mnt1/f
    ends_with 0 "$update -- echo old"
    no_match keelfs: said

    # The first command of a pipeline is asked. If a redirection prevents the question, the answer is no.
    asks "$update -- echo new | cat"
    ends_with 0 n
    ends_with 1 "$update -- echo new </dev/null"
    has_said 'a redirection prevents the question'
    ends_with 1 "$update -- echo new 2>log"
    grep -F -- --ignore-input log
    is old cat mnt1/f

    # No question may stop a script, or a command that does not have the terminal.
    printf '%s\n' "$update -- echo new" 'exit $?' >job
    goes_on 'sh job'
    goes_on 'bash job'
    goes_on "$update -- echo new & wait \$!"
    goes_on "true | $update -- echo new"
    goes_on "script -qec 'exec $update -- echo new' /dev/null"
    # As a container's init program does, this one gives its command a process group and the terminal.
    ln -sf "$BASH" tini
    goes_on "script -qec './tini -m job' /dev/null"
    printf '%s\n' "timeout 600 $update -- echo new" "keelfs lock /lock -- $update -- echo new" 'exit $?' >job
    goes_on 'sh job'
    rm -f mnt1/lock
done

# The question shows only the beginning, and no control character of the output or the name.
{ printf '\033[2J\r\a\302\233\377\n%0999d\n' 0 && seq 3 9; } >output
echo old >mnt1/$'a\033b'
asks 'keelfs update mnt1/a?b -- cat output'
has_said '| \u{1b}[2J\r\u{7}\u{9b}\xff'
has_said 'mnt1/a\u{1b}b'
has_said '0...'
has_said '| 5'
no_match -e '| 6' -e $'[\033\a\233\377]' said
ends_with 1 n
