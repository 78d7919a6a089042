"""HERE THERE: a job uses a directory on one mount, and then computes with hardly any processor time.

The other mount renames that directory. A path beside the directory must not wait until the job has run.
Prints how often the path has waited.
"""

import os
import sys
import time
from multiprocessing import Event, Process, synchronize
from pathlib import Path

ROUNDS = 5
PROCESSOR = {min(os.sched_getaffinity(0))}
# The job gets less in one turn.
SEVERAL_TURNS_NS = 5_000_000


def compute() -> None:
    os.sched_setaffinity(0, PROCESSOR)
    end = time.monotonic() + 120
    while time.monotonic() < end:
        pass


def use_and_compute(parent: Path, is_computing: synchronize.Event) -> None:
    os.chdir(parent)
    # The last request of the job lets the kernel cache the name.
    for pause in [0.0] * 60 + [0.012] * 8:
        time.sleep(pause)
        os.close(os.open("current", os.O_PATH))
    end = time.thread_time() + 0.01
    while time.thread_time() < end:
        pass
    is_computing.set()
    compute()


def run_time_ns(pid: int) -> int:
    return int(Path(f"/proc/{pid}/schedstat").read_text().split()[0])


def waits_for_job(here: Path, there: Path) -> bool:
    (there / "current").mkdir(parents=True)
    (there / "other").mkdir()
    time.sleep(1)
    is_computing = Event()
    job = Process(target=use_and_compute, args=(here, is_computing), daemon=True)
    rival = Process(target=compute, daemon=True)
    job.start()
    assert job.pid and is_computing.wait(60)
    rival.start()
    os.sched_setscheduler(job.pid, os.SCHED_IDLE, os.sched_param(0))
    time.sleep(0.2)
    before = run_time_ns(job.pid)
    (there / "current").rename(there / "old")
    (here / "other").stat()
    has_run = run_time_ns(job.pid) - before >= SEVERAL_TURNS_NS
    assert not (here / "current").exists()
    os.sched_setscheduler(job.pid, os.SCHED_OTHER, os.sched_param(0))
    job.kill()
    rival.kill()
    return has_run


if __name__ == "__main__":
    waits = [waits_for_job(Path(sys.argv[1], str(n)), Path(sys.argv[2], str(n))) for n in range(ROUNDS)]
    print(sum(waits))
