# The followers stop while the command runs, so the leader stores the swap and cannot commit it.
# needs: mounts python3

leader=$(keelfs cluster status --json | python3 -c 'import json, sys; print(*[n["id"] for n in json.load(sys.stdin) if n["role"] == "leader"])')
address=NODE$leader
mounted mnt "${!address}" -o soft,timeout=3
echo old >mnt/file

signal_followers() {
    local node
    for node in 1 2 3; do
        [ "$node" = "$leader" ] || keelfs cluster kill "$node" --signal "$1" >&2
    done
}
export -f signal_followers
export leader

exits_with 5 keelfs update mnt/file -- bash -c 'cat; echo new; echo >>runs; signal_followers STOP' 2>said
signal_followers CONT
is 1 grep -c '' runs
soon cat mnt/file
case $(on_one_line cat mnt/file) in
    'old new') has_said 'it is unknown whether the update was made' ;;
    old) grep -e 'it is unknown whether' -e 'keelfs has changed nothing' said ;;
    *) false ;;
esac
