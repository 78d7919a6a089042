# shellcheck shell=bash disable=SC2154
mounted first "$at2" -o write-behind
mounted second "$at3" -o write-behind
mkdir mnt1/{first,second,mnt1}
python3 - <<'END'
import os

mounts = ["first", "second", "first", "second", "mnt1"] * 100
paths = [f"{mount}/{number}" for number, mount in enumerate(mounts)]
for mount, path in zip(mounts, paths):
    with open(f"{mount}/{path}", "w") as file:
        file.write("x")
times = [os.stat(f"mnt1/{path}").st_mtime_ns for path in paths]
assert times == sorted(times)
END
