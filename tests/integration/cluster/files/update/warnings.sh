# needs: mounts

# updates ARGUMENT…: updates mnt1/f. Warnings go to standard output.
updates() { keelfs update mnt1/f "${flags[@]}" "$@" 2>&1; }

for flag in '' --rename; do
    flags=(${flag:+"$flag"})

    echo old >mnt1/f
    is '' updates -- sed s/old/new/

    # An empty result for a file with content, an empty file, and a missing file.
    says 'mnt1/f becomes empty' updates -- sed d
    says 'mnt1/f is empty' updates -- sed s/a/b/
    rm mnt1/f
    says 'mnt1/f is empty' updates --create -- sed s/a/b/
    is '' cat mnt1/f
done
