# No member of an archive reaches outside the target directory, and a refused archive changes nothing.
# needs: root python3 zstd xz

# pack MEMBER…: writes the archive `packed`. NAME=TEXT is a file, NAME>TARGET a symbolic link, NAME&TARGET a hard link, and NAME/
# a directory.
pack() {
    python3 "$SOURCES/backup/archives/pack.py" packed "$@"
}

# restore_is_refused TEXT ARCHIVE
restore_is_refused() {
    refused "$1" keelfs restore "$2" /good --replace
}

echo secret >mnt1/secret

# Members may come in any order, have absolute names, and replace earlier members.
pack a/b/c=1 z=1 a/b/d=2 'l&a/b/c' a/b/c=3 'z&z' /absolute=4 x=5 x/ x/y=6 e/ e/f=7 e=8 a/
keelfs restore packed /good
is 32114681 cat mnt1/good/{a/b/c,a/b/d,l,z,absolute,x/y,e,l}

# Names and links that lead outside.
pack ../secret=x
restore_is_refused "'..'" packed
pack 'l&../secret'
restore_is_refused "'..'" packed
pack 'l&/secret'
restore_is_refused 'no such file comes before it' packed
pack 'l>..' l/secret=x
restore_is_refused 'names below it' packed

# Archives that end early.
pack a=1 b=2
for length in 100 512 1024 1100 2048; do
    head -c "$length" packed >short
    restore_is_refused truncated short
done
for program in gzip zstd xz; do
    "$program" <packed | head -c -3 >short
    restore_is_refused truncated short
done

# Two archives in one file.
cat packed packed >two
restore_is_refused 'follows its end' two
keelfs backup /good --to full.tar
cat full.tar packed >two
restore_is_refused 'follows its end' two

# Nothing has changed.
is 'good secret' on_one_line ls -A mnt1
is secret cat mnt1/secret
is 3 cat mnt1/good/a/b/c
