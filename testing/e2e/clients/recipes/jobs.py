"""Applications on the recipes in Python: `jobs.py NAME`. They print the lines of `main.py`."""

import os
import sys
import time
from contextlib import suppress


def say(line):
    os.write(1, f"{' '.join(line.split())}\n".encode())


def repeat(job):
    while True:
        try:
            job(time.time())
        except Exception as error:  # noqa: BLE001
            say(f"error {error!r}")
        time.sleep(0.3)


def redis_py():
    from shop_redis import redis

    def job(began):
        redis.lpush("shop:redis-py", began)
        say(f"done {float(redis.brpop(['shop:redis-py'], timeout=2)[1])}")

    repeat(job)


def pymemcache():
    from shop_cache import cache

    def job(began):
        # So many keys are on all three members.
        for number in range(12):
            assert cache.set(f"item-{number}", began)
            assert float(cache.get(f"item-{number}")) == began
        say(f"done {began}")

    repeat(job)


def celery_task():
    from shop_celery import app

    @app.task(name="echo")
    def echo(value):
        return value

    return echo


def celery():
    from celery import exceptions

    echo = celery_task()

    def job(began):
        # The worker may still be starting. And a job that it took as the link was cut runs again only after an hour.
        with suppress(exceptions.TimeoutError):
            say(f"done {echo.delay(began).get(timeout=10)}")

    repeat(job)


def celery_worker():
    celery_task().app.worker_main(["worker", "--concurrency=1"])


{"redis-py": redis_py, "pymemcache": pymemcache, "celery": celery, "celery-worker": celery_worker}[sys.argv[1]]()
