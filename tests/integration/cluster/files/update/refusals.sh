# Each row has the content of the file f, the flag and the command, a part of the refusal, and the content afterwards. A command without
# a refusal succeeds.
# needs: mounts

table() {
    cat <<'END'
old\n !                ! echo 1 file left unchanged ! add --ignore-input       ! old\n
      !                ! echo 1 file left unchanged ! add --ignore-input       !
old\n !                ! sed s/old/new/ f           ! add --ignore-input       ! old\n
old\n !                ! true                       ! neither read nor printed ! old\n
old\n ! --ignore-input ! true                       ! neither read nor printed ! old\n
old\n ! --ignore-input ! sed -i s/old/older/ f      ! neither read nor printed ! older\n
old\n ! --ignore-input ! echo new                   !                          ! new\n
old\n ! --ignore-input ! sed s/old/new/ f           !                          ! new\n
old\n !                ! sed d /dev/stdin           !                          !
      !                ! wc -l                      !                          ! 0\n
      !                ! cat                        !                          !
END
}

table | sed 's/ *! */!/g' >rows
for way in '' --rename; do
    while IFS='!' read -r before flag command refusal after; do
        printf %b "$before" >mnt1/f
        update="cd mnt1 && keelfs update f $way $flag -- $command"
        if [ -n "$refusal" ]; then
            exits_with 1 sh -c "$update" 2>said
            has_said "$refusal"
            has_said 'that edit stays'
        else
            sh -c "$update"
        fi
        printf %b "$after" | cmp - mnt1/f
    done <rows
done

# The rule is the same for a missing file.
refused 'add --ignore-input' keelfs update mnt1/new --create -- echo new
test ! -e mnt1/new
is '' keelfs update mnt1/new --create --ignore-input -- echo new
is new cat mnt1/new
