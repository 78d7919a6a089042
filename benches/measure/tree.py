"""The input of the jobs: 1,000 text files of 4 KiB on average, in 125 directories. It is the same in every run."""

import itertools
import random
from pathlib import Path

from processes import new_directory, run

FILES = 1000
MEAN_BYTES = 4096


def create() -> Path:
    """Returns a local directory with `tree`, `tree.tar`, the repository `tree.git`, and the list `paths`."""
    source = new_directory("source")
    generator = random.Random(0)
    leaves = ["/".join(names) for names in itertools.product("abcd", "efghi", "jklmn")]
    paths = [f"tree/{leaves[number % len(leaves)]}/{number}.txt" for number in range(FILES)]
    for path in paths:
        size = round(generator.expovariate(1 / MEAN_BYTES))
        text = "".join(generator.choices("0123456789abcdef", k=size))
        (source / path).parent.mkdir(parents=True, exist_ok=True)
        (source / path).write_text(f"{text} wanted\n")
    (source / "paths").write_text("".join(f"{path}\n" for path in paths))
    run("tar", "-cf", "tree.tar", "tree", directory=source)
    for words in (["init"], ["add", "--all"], ["commit", "--message=tree"], ["gc"]):
        run("git", "--git-dir=tree.git", "--work-tree=tree", *words, directory=source)
    return source
