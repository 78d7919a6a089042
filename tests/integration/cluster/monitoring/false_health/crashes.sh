# A node is always back before anybody looks.

for _ in 1 2 3 4; do
    keelfs cluster restart 1
done
soon says healthy keelfs status --check

for _ in 1 2 3; do
    soon says healthy keelfs status --check
    keelfs cluster kill 1
    keelfs cluster restart 1
    keelfs status --wait
done
refused 'node 1: it has crashed 3 times in a row' keelfs status --check

keelfs cluster restart 1
soon says healthy keelfs status --check
