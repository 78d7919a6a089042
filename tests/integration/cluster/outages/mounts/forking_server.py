"""A server like PostgreSQL: each order from the FIFO `orders` runs in a child that has begun a session without exec."""

import os
import time


def write_until_error():
    log = os.open("away/app/log", os.O_WRONLY | os.O_CREAT | os.O_APPEND)
    with open("completed", "a", buffering=1) as completed:
        while True:
            os.write(log, b"line\n")
            print(file=completed)
            time.sleep(0.001)


def commit():
    os.fsync(os.open("away/app/commit", os.O_WRONLY | os.O_CREAT))


while True:
    with open("orders") as orders:
        order = orders.read().strip()
    if os.fork() == 0:
        os.setsid()
        try:
            {"write": write_until_error, "commit": commit}[order]()
            print(order, "succeeds", flush=True)
        except OSError as error:
            print(order, error.strerror, flush=True)
        os._exit(0)
    os.wait()
