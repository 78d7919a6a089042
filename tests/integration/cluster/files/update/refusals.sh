# The table of src/machine/files/refusals.rs. Each row has the file's name, its content, the command, a part of the refusal, and the
# content afterwards. A command without a refusal succeeds.
# needs: mounts

table() {
    cat <<'END'
f       ! old\n                ! true                                                  ! neither read nor printed ! old\n
f       ! old\n                ! sed -i s/old/older/ f                                 ! neither read nor printed ! older\n
f       !                      ! sh -c 'echo once >>f'                                 ! seems to write           ! once\n
f       ! once\n               ! sh -c 'grep -q edited f || echo edited >f; echo done' ! seems to write           ! edited\n
f       ! old\n                ! md5sum f                                              ! only a message           ! old\n
my list ! item\n               ! md5sum 'my list'                                      ! only a message           ! item\n
main.c  ! // main.c\n1\n2\n3\n ! wc main.c                                             ! only a message           ! // main.c\n1\n2\n3\n
main.c  ! // main.c\n1\n2\n3\n ! ls -Q main.c                                          ! only a message           ! // main.c\n1\n2\n3\n
f       ! old\n                ! sed d /dev/stdin                                      !                          !
f       !                      ! true                                                  !                          !
my list ! item\n               ! echo 'my list'                                        !                          ! my list\n
my list ! my list\n            ! sed 's/^/# /' 'my list'                               !                          ! # my list\n
a.json  ! [\n"a.json",\n1\n]\n ! paste -s -d ' ' a.json                                !                          ! [ "a.json", 1 ]\n
END
}

table | sed 's/ *! */!/g' >rows
# --ignore-input ends only the question and the warning.
for flag in '' --rename --ignore-input; do
    while IFS='!' read -r name before command refusal after; do
        printf %b "$before" >"mnt1/$name"
        update="cd mnt1 && keelfs update '$name' $flag -- $command"
        if [ -n "$refusal" ]; then
            exits_with 1 sh -c "$update" 2>said
            has_said "$refusal"
            has_said 'that edit stays'
        else
            sh -c "$update"
        fi
        printf %b "$after" | cmp - "mnt1/$name"
    done <rows
done
