"""What the parts `programs` and `services` share: the order of the places, and the notes below a table of seconds."""

import statistics
from pathlib import Path

import slow
from places import Keelfs, Peer, Place
from processes import Failure
from table import Table

# A time counts as longer than another from this ratio on. docs/performance.md takes less for noise.
NOISE_RATIO = 1.25


def rotated(titles: list[str], run: int) -> list[str]:
    """Each run begins with the next place, so that no place is always first."""
    first = run % len(titles)
    return titles[first:] + titles[:first]


def verify_delays(places: list[Place], points: dict[str, Path]) -> list[str]:
    """Returns notes with the real delays. A sync through a mount shows whether its servers wait for the slow disks."""
    slow_places = [place for place in places if place.is_slow]
    if not slow_places:
        return []
    notes = [slow.verify()]
    for place in slow_places:
        sync_us = slow.sync_us(points[place.title])
        note = f"{place.title}: a write and sync through the mount took {sync_us / 1000:.2f} ms"
        if isinstance(place, Keelfs) and sync_us < slow.SYNC_US:
            raise Failure(f"{note}, so slow_sync.c misses the syncs of the nodes")
        notes.append(f"{note}.")
    return notes


def show(table: Table, places: list[Place], delays: list[str]) -> None:
    table.show()
    own = [place for place in places if isinstance(place, Keelfs) and place.writes_behind]
    peers = [place for place in places if isinstance(place, Peer)]
    scores = [score(table, place.title, peer.title) for place in own for peer in peers if place.is_slow == peer.is_slow]
    for note in [*scores, spread(table), *delays]:
        print(f"* {note}")
    print(flush=True)


def score(table: Table, own: str, peer: str) -> str:
    rows = table.rows()
    ahead = sum(is_faster(table, row, own, peer) for row in rows)
    behind = sum(is_faster(table, row, peer, own) for row in rows)
    return (
        f"{own} is ahead of {peer} in {ahead} of {len(rows)} rows, and behind in {behind}. "
        "The other rows are within the noise."
    )


def is_faster(table: Table, row: str, one: str, other: str) -> bool:
    """Medians alone can differ by more than NOISE_RATIO when the machine changes its speed between the runs."""
    runs = zip(table.samples[row, one], table.samples[row, other], strict=True)
    wins_each_run = all(seconds < other_seconds for seconds, other_seconds in runs)
    return wins_each_run and table.median(row, other) >= NOISE_RATIO * table.median(row, one)


def spread(table: Table) -> str:
    ratios = {cell: max(seconds) / min(seconds) for cell, seconds in table.samples.items() if len(seconds) > 1}
    if not ratios:
        return "The spread is unknown after one run."
    row, column = max(ratios, key=lambda cell: ratios[cell])
    noisy = sum(ratio >= NOISE_RATIO for ratio in ratios.values())
    return (
        f"The slowest run of a figure took {statistics.median(ratios.values()) - 1:.0%} longer than the fastest "
        f"at the median, and {ratios[row, column] - 1:.0%} at most ({row}: {column}). "
        f"The spread is a quarter or more in {noisy} of {len(ratios)} figures."
    )
