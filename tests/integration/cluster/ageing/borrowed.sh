# shellcheck shell=bash disable=SC2154
mounted behind "$at1" -o write-behind
python3 - <<'END' &
import os, random
files = [os.open(path, os.O_CREAT | os.O_WRONLY) for path in ["behind/database", "expected"]]
while not os.path.exists("stop"):
    page, offset = os.urandom(4096), 4096 * random.randrange(512)
    for file in files:
        os.pwrite(file, page, offset)
END
writer=$!
pids+=("$writer")
soon has_metric rewritten_bytes_total -gt $((6 << 20))
soon says BORROWED keelfs sessions
touch stop
wait "$writer"
cmp expected mnt1/database
