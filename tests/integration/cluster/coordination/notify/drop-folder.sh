# Delivers files to the directory `team` in two ways: by a rename, and by a copy to the final name.
# shellcheck shell=sh

cd team || exit
for n in $(seq 60); do
    echo >"$n.part"
    mv "$n.part" "$n.pdf"
    cp /bin/true "$n.exe"
done
: >last
