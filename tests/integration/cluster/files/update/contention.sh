# Each loop appends numbered lines to two files, of which one is too large for a single attribute. $KILLS leaders die meanwhile.
# Every second loop updates by rename.
# needs: mounts

all=$NODE1,$NODE2,$NODE3,$NODE4,$NODE5
mounted m0 "$all"
mounted m1 "$NODE2,$all" -o write-behind
mounted m2 "$NODE3,$all" -o write-behind
mkdir m0/d
seq -f 'padding %g' 90000 >padding
cp padding m0/d/large

# loop NUMBER: records each update that has succeeded. Any failure ends the loop, and fails the test.
loop() {
    local line=0 file flags=(--create)
    [ $(($1 % 2)) = 0 ] || flags+=(--rename)
    set +x
    until [ -e stop ]; do
        line=$((line + 1))
        file=small
        [ $((line % 4)) != 0 ] || file=large
        keelfs update "m$(($1 % 3))/d/$file" "${flags[@]}" --timeout 5min --json -- sh -c "cat; echo $1-$line" >>"tries-$1"
        echo "$1-$line" >>"made-$file"
    done
}

has_lines() { [ "$(cat made-* | wc -l)" -ge "$1" ]; }
wait_for_progress() { soon has_lines $(($(cat made-* | wc -l) + 24)); }

touch made-small made-large
loops=()
for number in 1 2 3 4 5 6 7 8; do
    loop "$number" &
    loops+=($!)
    pids+=($!)
done
for _ in $(seq "$KILLS"); do
    wait_for_progress
    keelfs cluster kill leader
    wait_for_progress
    keelfs cluster start
done
soon test -s made-large
touch stop
for pid in "${loops[@]}"; do
    wait "$pid"
done

sort made-small >expected
sort m1/d/small | cmp - expected
sort padding made-large >expected
sort m2/d/large | cmp - expected
is 'large small' on_one_line ls -A m0/d
# Otherwise no two loops have competed.
grep -q '"tries": [2-9]' tries-*
