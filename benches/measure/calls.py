"""The part `calls`: the rates of `keelfs bench`. The same program makes the calls in all places."""

import json
import os

from options import Options
from processes import run
from table import Table

# This also limits the large file: it has the size that a place can write in this time.
OPERATION_TIME = "200ms"


def measure(options: Options) -> None:
    points = {place.title: place.mount() for place in options.places}
    table = Table("Single calls", "operation")
    for _ in range(options.runs):
        for title, point in points.items():
            os.sync()
            report = json.loads(run(options.program, "bench", point, "--time", OPERATION_TIME, "--json"))
            for operation in report["operations"]:
                table.add(f"{operation['name']}, {operation['unit']}/s", title, operation["per_second"][0])
    table.show()
