# mypy: disallow-untyped-defs
"""Runs an application on each recipe of docs/migrating/applications.md, while each member in turn is the master and loses its link.

A scene of that page calls this in the directory where the reader has saved the recipes. A killed member would reset its connections,
which tells a client at once what a cut link lets it wait for. An application prints `done TIME` for a job that it began at TIME,
and `error TEXT`.
"""

import os
import socket
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

HERE = Path(__file__).resolve().parent
PYTHON = str(HERE.with_name("recipe-python") / "bin/python")
MEMBERS = ("n1", "n2", "n3")
# `default` decides whether a member is ready, which the load balancer asks.
KEYSPACES = ("default", "redis", "memcached", "sidekiq")
# A client that does not notice a cut waits for minutes.
RESUME_SECONDS = 35
START_SECONDS = 90
# The processes of the application on each recipe. Nothing starts one again that ends.
APPLICATIONS = {
    "shop_redis.py": [[PYTHON, f"{HERE}/jobs.py", "redis-py"]],
    "ioredis.mjs": [["node", f"{HERE}/jobs.mjs", "ioredis"]],
    "node-redis.mjs": [["node", f"{HERE}/jobs.mjs", "node-redis"]],
    "bullmq.mjs": [["node", f"{HERE}/jobs.mjs", "bullmq"]],
    "shop_celery.py": [[PYTHON, f"{HERE}/jobs.py", role] for role in ("celery", "celery-worker")],
    "sidekiq_redis.rb": [["ruby", f"{HERE}/jobs.rb"], ["sidekiq", "--concurrency", "2", "--require", f"{HERE}/jobs.rb"]],
    "sessions.ini": [["env", "PHP_INI_SCAN_DIR=:.", "sh", "-c", f"while sleep 0.3; do php {HERE}/request.php; done"]],
    "shop_cache.py": [[PYTHON, f"{HERE}/jobs.py", "pymemcache"]],
}


class Application:
    def __init__(self, recipe: str) -> None:
        assert Path(recipe).is_file(), f"the page has no {recipe}"
        self.recipe, self.log = recipe, Path(f"{recipe}.log")
        with self.log.open("a") as log:
            self.processes = [subprocess.Popen(command, stdout=log, stderr=log) for command in APPLICATIONS[recipe]]

    def said(self, word: str) -> list[str]:
        # The last line may be unfinished.
        lines = self.log.read_text().split("\n")[:-1]
        return [line.removeprefix(f"{word} ") for line in lines if line.startswith(f"{word} ")]

    def works_since(self, since: float) -> bool:
        return any(float(began) > since for began in self.said("done"))

    def fail(self, why: str) -> str:
        lines = [line for line in self.log.read_text().splitlines() if not line.startswith("done ")]
        return "\n    ".join([f"{self.recipe} {why}", *(f"{line:.200}" for line in list(dict.fromkeys(lines))[-12:])])


def await_work(applications: list[Application], seconds: float, when: str) -> None:
    """Each application must finish a job that it begins from now on."""
    since = time.time()
    waiting = list(applications)
    pauses = []
    while waiting and time.time() < since + seconds:
        time.sleep(0.2)
        for application in [it for it in waiting if it.works_since(since)]:
            waiting.remove(application)
            pauses.append(f"{application.recipe} {time.time() - since:.0f} s")
    print(f"{when}: {', '.join(pauses)}", flush=True)
    failures = [it.fail(f"did no job in {seconds} s") for it in waiting]
    failures += [it.fail("has ended") for it in applications if any(process.poll() is not None for process in it.processes)]
    if failures:
        sys.exit("\n".join(failures))


def make_master(member: str) -> None:
    subprocess.run(["althing", "members", "can-stop", member, "--wait=1m"], check=True, stdout=subprocess.DEVNULL)
    for keyspace in KEYSPACES:
        subprocess.run(["althing", "move-leader", member, "--keyspace", keyspace], check=True, stdout=subprocess.DEVNULL)


@contextmanager
def master_cut_off(member: str) -> Iterator[None]:
    question = ["redis-cli", "-h", member, "--tls", "--cacert", "ca.pem", "sentinel", "get-master-addr-by-name", "redis"]
    master = subprocess.check_output(question, env={**os.environ, "REDISCLI_AUTH": os.environ["SHOP_TOKEN"]}, text=True)
    assert master.split()[0] == socket.gethostbyname(member), f"the master is {master}, and not {member}"
    subprocess.run(["machine", "unplug", member], check=True)
    yield
    subprocess.run(["machine", "plug", member], check=True)


def main() -> None:
    Path("node_modules").symlink_to(HERE.with_name("node_modules"))
    os.environ |= {"PYTHONPATH": ".", "PYTHONDONTWRITEBYTECODE": "1"}
    # Otherwise the members would spread the leaders again.
    subprocess.run(["althing", "automation", "pause"], check=True, stdout=subprocess.DEVNULL)
    applications = [Application(recipe) for recipe in APPLICATIONS]
    await_work(applications, START_SECONDS, "at the start")
    # Some libraries go on after a refused command, and only lack what it was for.
    if failures := [it.fail("saw errors on a healthy cluster") for it in applications if it.said("error")]:
        sys.exit("\n".join(failures))
    for member in MEMBERS:
        make_master(member)
        await_work(applications, RESUME_SECONDS, f"{member} is the master")
        with master_cut_off(member):
            await_work(applications, RESUME_SECONDS, f"{member} is cut off")


if __name__ == "__main__":
    main()
