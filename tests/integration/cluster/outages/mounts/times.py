"""Writes files through three mounts in turn, and checks that their modification times never decrease."""

import os

mounts = ["first", "second", "first", "second", "mnt1"] * 100
paths = [f"{mount}/{number}" for number, mount in enumerate(mounts)]
for mount, path in zip(mounts, paths, strict=True):
    with open(f"{mount}/{path}", "w") as file:
        file.write("x")
times = [os.stat(f"mnt1/{path}").st_mtime_ns for path in paths]
assert times == sorted(times)
