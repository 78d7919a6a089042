# $CAS is the manual's recipe for $file, with the program `filter` in place of sed. $PYTHON defines `update`.
# needs: root mounts python3 coreutils busybox

cat >bin/filter <<'END'
#!/bin/sh
cat && cat "$TEST_DIRECTORY/awkward" && eval "${MEANWHILE-}"
END
chmod +x bin/filter
export TEST_DIRECTORY
printf '%s\0\377\n\n' '"say \"hi\"" C:\\temp\new s/(a)/\1/ \033[1m 0s 0x %s' >awkward
cat awkward awkward >twice
mounted other "$NODE1"

PYTHON+='
import subprocess
update(os.environ["file"], lambda old: subprocess.check_output("filter", input=old))'
cas() { sh -c "$CAS"; }
python() { python3 -c "$PYTHON"; }

# check RECIPE DIRECTORY
check() {
    local name=$'-a "b"\\1\n.x'
    mkdir "mnt1/$2" "local-$2"
    export file=$PWD/mnt1/$2/$name
    cp awkward "$file"
    "$1"
    cmp twice "other/$2/$name"
    refused 'No such attribute' attribute ttl "$file"

    cp awkward "$file"
    chown 7:8 "$file"
    chmod 640 "$file"
    set_attribute ttl 1h "$file"
    "$1"
    cmp twice "$file"
    is '7 8 640' stat -c '%u %g %a' "$file"
    test "$(attribute ttl "$file")" -le 3601

    MEANWHILE=false refused '' or_say "$1"
    cmp twice "$file"

    # Only the loop in Python tries again.
    export RIVAL=$PWD/other/$2/$name
    # shellcheck disable=SC2016 # the filter expands it
    local rival='grep -q theirs "$RIVAL" || echo theirs >"$RIVAL"'
    if [ "$1" = python ]; then
        MEANWHILE=$rival python
        { echo theirs && cat awkward; } | cmp - "$file"
    else
        MEANWHILE=$rival refused busy "$1"
        is theirs cat "$file"
    fi
    is . find "mnt1/$2" -type f -printf .

    # The expiry of a folder for temporary files still ends when the file leaves.
    set_attribute default-ttl '1h inside' "mnt1/$2"
    rm -- "$file"
    cp awkward "$file"
    "$1"
    attribute ttl "$file"
    mv -- "$file" "mnt1/$2-kept"
    refused 'No such attribute' attribute ttl "mnt1/$2-kept"

    file=$PWD/local-$2/$name
    cp awkward "$file"
    refused 'not supported' "$1"
    cmp awkward "$file"
    is . find "local-$2" -type f -printf .
}

# A recipe may fail without a word.
or_say() { "$@" || { echo failed && false; }; }

cas_in_toolbox() { with_toolbox "$toolbox" cas; }
for toolbox in "${TOOLBOXES[@]}"; do
    check cas_in_toolbox "$toolbox"
done
check python python
