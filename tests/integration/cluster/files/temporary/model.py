"""Random changes by random users in mnt1, beside a model of the rules in docs/expiry.md. The argument is the seed.

All durations are whole hours, so no file expires during the test, and the remaining time tells which rule has set it.
"""

import errno
import json
import os
import random
import subprocess
import sys
from collections.abc import Callable
from contextlib import suppress
from copy import deepcopy
from dataclasses import dataclass
from pathlib import PurePosixPath as Path

STEPS = 1000
TOP = Path("/tree")
USERS = [0, 1, 2]


@dataclass(eq=False)
class File:
    owner: int
    is_directory: bool
    mode: int = 0o666
    hours: int | None = None
    is_own: bool = False
    folder_hours: int | None = None
    renews: bool = False


Tree = dict[Path, File]


def local(path: Path) -> str:
    return f"mnt1{path}"


def keelfs(*words: object) -> str:
    return subprocess.run(["keelfs", *map(str, words)], check=True, stdout=subprocess.PIPE, text=True).stdout


def as_user(user: int, call: Callable[[], object]) -> int:
    """Returns the error number, or 0."""
    os.seteuid(user)
    try:
        call()
    except OSError as error:
        return error.errno or -1
    finally:
        os.seteuid(0)
    return 0


class Model:
    def __init__(self, seed: int) -> None:
        self.random = random.Random(seed)
        self.tree: Tree = {TOP: File(0, is_directory=True, mode=0o777)}
        self.snapshots: list[Tree] = []
        os.mkdir(local(TOP))
        os.chmod(local(TOP), 0o777)

    # --- the rules

    def folder(self, path: Path) -> File | None:
        above = (self.tree[parent] for parent in path.parents if parent in self.tree)
        return next((directory for directory in above if directory.folder_hours), None)

    def names(self, file: File) -> list[Path]:
        return [path for path, other in self.tree.items() if other is file]

    def below(self, top: Path) -> list[Path]:
        return [path for path in self.tree if path.is_relative_to(top)]

    def may_remove(self, user: int, path: Path) -> bool:
        parent = self.tree[path.parent]
        is_restricted = parent.mode == 0o1777 and user != self.tree[path].owner
        return user in (0, parent.owner) or (parent.mode != 0o755 and not is_restricted)

    def arrive(self, paths: list[Path]) -> None:
        """These names are new in their folder."""
        for path in paths:
            file, folder = self.tree[path], self.folder(path)
            if file.is_own or not folder:
                continue
            has_older = any(self.folder(name) for name in self.names(file) if name not in paths)
            if not has_older:
                file.hours = folder.folder_hours
            elif file.hours:
                file.hours = max(file.hours, folder.folder_hours or 0)

    def change(self, *files: File) -> None:
        for file in files:
            for folder in map(self.folder, self.names(file)):
                if folder and folder.renews and file.hours and not file.is_own:
                    file.hours = max(file.hours, folder.folder_hours or 0)

    def spare(self, file: File) -> None:
        if not file.is_own:
            file.hours = None

    def spare_all_outside(self) -> None:
        for file in self.tree.values():
            if not any(map(self.folder, self.names(file))):
                self.spare(file)

    # --- the steps

    def any_path(self, is_directory: bool | None = None) -> Path:
        paths = [path for path, file in self.tree.items() if is_directory in (None, file.is_directory)]
        return self.random.choice([path for path in paths if path != TOP])

    def new_path(self) -> Path:
        directories = [path for path, file in self.tree.items() if file.is_directory and len(path.parts) < 6]
        return self.random.choice(directories) / self.random.choice("abc")

    def create(self) -> None:
        path = self.new_path()
        if path in self.tree:
            return
        file = File(self.random.choice(USERS), is_directory=self.random.random() < 0.5)
        if file.is_directory:
            file.mode = self.random.choice([0o755, 0o777, 0o1777])
            os.mkdir(local(path))
        else:
            os.mknod(local(path))
        os.chown(local(path), file.owner, 0)
        os.chmod(local(path), file.mode)
        self.tree[path] = file
        self.arrive([path])
        self.change(self.tree[path.parent])

    def write(self) -> None:
        path = self.any_path(is_directory=False)
        with open(local(path), "a") as output:
            output.write("x")
        self.change(self.tree[path])

    def remove(self) -> None:
        path = self.any_path()
        if self.below(path) == [path]:
            file = self.tree.pop(path)
            (os.rmdir if file.is_directory else os.unlink)(local(path))
            self.change(file, self.tree[path.parent])

    def link(self) -> None:
        old, new = self.any_path(is_directory=False), self.new_path()
        if new in self.tree:
            return
        file = self.tree[old]
        # A rename may have vacated the name, and the mount then takes this link for the work of `jdupes -L`.
        if file.is_own and any(name.parent == new.parent for name in self.names(file)):
            assert subprocess.run(["ln", local(old), local(new)], check=False).returncode == 0
        else:
            assert as_user(0, lambda: os.link(local(old), local(new))) == (errno.EXDEV if file.is_own else 0)
            if file.is_own:
                return
        self.tree[new] = file
        self.arrive([new])
        self.change(file, self.tree[new.parent])

    def move(self) -> None:
        old, new = self.any_path(), self.new_path()
        file, replaced = self.tree[old], self.tree.get(new)
        if new.is_relative_to(old) or (replaced and (replaced is file or replaced.is_directory or file.is_directory)):
            return
        # The model does not know which of two equal durations has begun earlier.
        if replaced and replaced.is_own and replaced.hours == file.hours:
            return
        outlasts = replaced and (not replaced.is_own or (replaced.hours or 0) > (file.hours or 0))
        spreads = outlasts and file.is_own and len(self.names(file)) > 1
        assert as_user(0, lambda: os.rename(local(old), local(new))) == (errno.EMLINK if spreads else 0)
        if spreads:
            return
        former_folders = {new / path.relative_to(old): self.folder(path) for path in self.below(old)}
        self.tree.update({new / path.relative_to(old): self.tree.pop(path) for path in self.below(old)})
        self.arrive([path for path, former in former_folders.items() if self.folder(path) is not former])
        if replaced and self.folder(new) and (replaced.is_own or not replaced.hours):
            self.spare(file)
        self.change(file, replaced or file, self.tree[old.parent], self.tree[new.parent])

    def set_ttl(self) -> None:
        path, user, hours = self.any_path(), self.random.choice(USERS), self.random.choice([0, 0, 20, 30])
        file = self.tree[path]
        names = self.names(file)
        error = as_user(user if hours else 0, lambda: os.setxattr(local(path), "user.keelfs.ttl", b"%dh" % hours))
        if error == 0 and hours:
            assert any(self.may_remove(user, name) for name in names), "a user's ttl deletes what rm would not"
            assert len(names) == 1 or file.is_own, "a ttl deletes another name"
            assert self.below(path) == [path], "a ttl does not end its directory"
        elif error:
            is_plain = len(names) == 1 and self.below(path) == [path] and user in (0, file.owner)
            assert hours and not (is_plain and self.may_remove(user, path)), os.strerror(error)
            return
        file.hours, file.is_own = hours or None, hours > 0

    def set_default(self) -> None:
        path, user = self.any_path(is_directory=True), self.random.choice([0, 0, 0, *USERS])
        hours = self.random.choice([0, *range(9)])
        file, word = self.tree[path], self.random.choice(["inside", "unchanged"])
        error = as_user(user, lambda: os.setxattr(local(path), "keelfs.default-ttl", f"{hours}h {word}".encode()))
        assert (error == 0) == (user == 0)
        if error:
            return
        former_folders = {name: self.folder(name) for name in self.below(path)}
        file.folder_hours, file.renews = hours or None, word == "unchanged"
        for name, former in former_folders.items():
            if self.folder(name) and self.folder(name) is not former:
                self.spare(self.tree[name])
        self.change(file)
        if hours:
            os.setxattr(local(path), "keelfs.default-ttl", os.getxattr(local(path), "keelfs.default-ttl"))

    def take_snapshot(self) -> None:
        keelfs("snapshot", "create", f"s{len(self.snapshots)}")
        self.snapshots.append(deepcopy(self.tree))

    def roll_back(self) -> None:
        number = self.random.choice(range(len(self.snapshots)))
        keelfs("snapshot", "restore", f"s{number}", TOP, "--replace", "--force")
        self.tree = deepcopy(self.snapshots[number])

    # --- the comparison

    def compare_files(self) -> None:
        for path, file in self.tree.items():
            hours = None
            with suppress(OSError):
                hours = round(int(os.getxattr(local(path), "keelfs.ttl")) / 3600)
            assert hours == file.hours, f"{path} has {hours} hours, and the model {file}"

    def compare_names(self) -> None:
        found = {Path(top, name) for top, directories, files in os.walk(local(TOP)) for name in directories + files}
        assert found == {Path(local(path)) for path in self.tree if path != TOP}
        rows = json.loads(keelfs("ttl", "--recursive", TOP, "--json"))
        expiring = {path for path, file in self.tree.items() if file.is_own or (file.hours and self.folder(path))}
        listed = {Path(row["path"]): not row["inside"] for row in rows}
        assert listed == {path: self.tree[path].is_own for path in expiring}

    def run(self) -> None:
        weights = {
            self.create: 60,
            self.write: 20,
            self.remove: 60,
            self.link: 50,
            self.move: 100,
            self.set_ttl: 25,
            self.set_default: 30,
            self.take_snapshot: 2,
            self.roll_back: 2,
            self.compare_names: 4,
        }
        for step in self.random.choices(list(weights), list(weights.values()), k=STEPS):
            # `choice` finds nothing if the tree lacks a file of the wanted kind.
            with suppress(IndexError):
                (self.remove if step == self.create and len(self.tree) > 20 else step)()
            self.spare_all_outside()
            self.compare_files()


Model(int(sys.argv[1])).run()
