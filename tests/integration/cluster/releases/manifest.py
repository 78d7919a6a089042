"""Lists all that users have stored in trees, as a line of JSON for each name, or compares them with such a list."""

import argparse
import hashlib
import json
import lzma
import os
import stat
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from itertools import zip_longest
from pathlib import Path

# listxattr omits these attributes.
UNLISTED = [f"user.keelfs.{name}" for name in ("version", "default-ttl", "replace-if", "expires", "lock-gen", "quota")]


def attributes_of(path):
    names = list(UNLISTED)
    with suppress(OSError):
        names += os.listxattr(path)
    values = {}
    for name in names:
        with suppress(OSError):
            values[name] = os.getxattr(path, name).hex()
    # The cluster's time stands still while no node runs, so the date of an expiry depends on the day of the test.
    if "user.keelfs.expires" in values:
        values["user.keelfs.expires"] = "set"
    # Up to 0.12.0, the form `own` was shown without its word.
    if "user.keelfs.default-ttl" in values:
        values["user.keelfs.default-ttl"] = values["user.keelfs.default-ttl"].removesuffix(b" own".hex())
    return values


def row_of(path, top):
    # The descriptor saves looking up the path for each call.
    descriptor = os.open(path, os.O_PATH | os.O_NOFOLLOW)
    inode = f"/proc/self/fd/{descriptor}"
    status = os.fstat(descriptor)
    row = {
        "name": os.path.relpath(path, top),
        "mode": oct(status.st_mode),
        "uid": status.st_uid,
        "gid": status.st_gid,
        "ino": status.st_ino,
        "nlink": status.st_nlink,
        "mtime": status.st_mtime_ns,
        "ctime": status.st_ctime_ns,
        "attributes": attributes_of(inode),
    }
    if stat.S_ISREG(status.st_mode):
        row.update(size=status.st_size, sha256=hashlib.sha256(Path(inode).read_bytes()).hexdigest())
    elif stat.S_ISLNK(status.st_mode):
        row["target"] = os.readlink(path)
    elif stat.S_ISCHR(status.st_mode) or stat.S_ISBLK(status.st_mode):
        row["device"] = status.st_rdev
    os.close(descriptor)
    return row


def rows_of(top):
    below = [os.path.join(parent, name) for parent, folders, files in os.walk(top) for name in folders + files]
    # Each name takes several round trips.
    with ThreadPoolExecutor(8) as pool:
        return list(pool.map(lambda path: row_of(path, top), sorted([top, *below])))


def promised(rows, arguments):
    """The rows without what snapshots or backups do not keep."""
    for row in rows:
        if arguments.snapshots:
            del row["ino"]
        if arguments.restored:
            if stat.S_ISSOCK(int(row["mode"], 8)):
                continue
            del row["ino"], row["ctime"]
            for name in ("user.keelfs.version", "user.keelfs.lock-gen"):
                row["attributes"].pop(name, None)
        yield row


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("trees", nargs="+")
    parser.add_argument("--expect", metavar="FILE", help="compare with this list, which is compressed with xz")
    kind = parser.add_mutually_exclusive_group()
    kind.add_argument("--snapshots", action="store_true", help="the trees are snapshots")
    kind.add_argument("--restored", action="store_true", help="the trees come from a backup")
    arguments = parser.parse_args()

    shown = [row for tree in arguments.trees for row in rows_of(tree)]
    if not arguments.expect:
        for row in shown:
            print(json.dumps(row, sort_keys=True))
        return
    with lzma.open(arguments.expect) as lines:
        stored = [json.loads(line) for line in lines]
    for expected, found in zip_longest(promised(stored, arguments), promised(shown, arguments)):
        if expected != found:
            expected, found = (json.dumps(row, sort_keys=True) for row in (expected, found))
            sys.exit(f"{arguments.expect} differs:\nstored {expected}\nshown  {found}")


main()
