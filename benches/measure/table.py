"""Collects measurements, and prints their medians as a Markdown table."""

import statistics
import sys


def number(value: float) -> str:
    """At least three significant digits."""
    return f"{value:,.0f}" if value >= 99.95 else f"{value:#.3g}"


class Table:
    """Rows and columns are in the order of their first measurement."""

    def __init__(self, title: str, corner: str) -> None:
        self.title = title
        self.corner = corner
        self.samples: dict[tuple[str, str], list[float]] = {}

    def add(self, row: str, column: str, value: float) -> None:
        print(f"measure: {row}: {column}: {number(value)}", file=sys.stderr)
        self.samples.setdefault((row, column), []).append(value)

    def median(self, row: str, column: str) -> float:
        return statistics.median(self.samples[row, column])

    def cell(self, row: str, column: str) -> str:
        return number(self.median(row, column)) if (row, column) in self.samples else ""

    def rows(self) -> list[str]:
        return list(dict.fromkeys(row for row, _ in self.samples))

    def show(self) -> None:
        columns = dict.fromkeys(column for _, column in self.samples)
        print(f"## {self.title}\n")
        print(f"| {self.corner} | {' | '.join(columns)} |")
        print("|---|" + "---|" * len(columns))
        for row in self.rows():
            cells = [self.cell(row, column) for column in columns]
            print(f"| {row} | {' | '.join(cells)} |")
        print(flush=True)
