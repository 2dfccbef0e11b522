"""Celery, with its broker on one member and its results on another. The first argument is the members' ports, joined by commas."""

import sys

from celery import Celery
from celery.contrib.testing.worker import start_worker

JOBS = 50

ports = sys.argv[1].split(",")
app = Celery("jobs", broker=f"redis://127.0.0.1:{ports[0]}/1", backend=f"redis://127.0.0.1:{ports[1]}/2")


@app.task(name="square")
def square(number: int) -> int:
    return number * number


def main() -> None:
    with start_worker(app, perform_ping_check=False, shutdown_timeout=60):
        results = [square.apply_async((number,), countdown=1 if number % 10 == 0 else None) for number in range(JOBS)]
        assert [result.get(timeout=120) for result in results] == [number * number for number in range(JOBS)]
    print(f"Celery: {JOBS} jobs finished, some of them delayed")


if __name__ == "__main__":
    main()
