# shellcheck disable=SC2094 # a FIFO is replaced while it is open
# needs: mounts

# updates ARGUMENT…: updates mnt1/f. Warnings go to standard output.
updates() { keelfs update mnt1/f "${flags[@]}" "$@" 2>&1; }

for flag in '' --rename; do
    flags=(${flag:+"$flag"})

    # A command that has not read its input.
    echo old >mnt1/f
    says 'ruff format -' updates -- echo new
    has_said --ignore-input
    is new cat mnt1/f
    is '' updates --ignore-input -- echo newer
    is '' updates -- sed s/newer/newest/
    is newest cat mnt1/f

    # The warning comes once, however many tries the update takes.
    mkfifo pause
    { echo rival >mnt1/f; rm pause; touch pause; } 8>pause &
    says '"tries": 2' updates --json -- sh -c 'cat pause; echo mine'
    is 1 grep -c 'has not read its input' said
    rm pause

    # An empty result for a file with content, an empty file, and a missing file.
    says 'mnt1/f becomes empty' updates -- sed d
    says 'mnt1/f is empty' updates -- sed s/a/b/
    rm mnt1/f
    says 'mnt1/f is empty' updates --create -- sed s/a/b/
    is '' cat mnt1/f
done
