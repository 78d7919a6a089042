# sudo and su may give their command a new terminal or session, whether they are typed or not.
# needs: root mounts sudo su

update="$PWD/bin/keelfs update mnt1/f -- echo new"
for line in "sudo $update" "su root -c 'exec $update'" "su --pty root -c 'exec $update'"; do
    echo old >mnt1/f
    asks "$line"
    ends_with 1 n
    is old cat mnt1/f
    asks "$line"
    ends_with 0 y
    is new cat mnt1/f

    printf '%s\n' "$line" 'exit $?' >job
    goes_on 'sh job'
    goes_on 'sudo sh job'
done
