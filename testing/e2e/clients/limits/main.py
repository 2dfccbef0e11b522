"""Usage: main.py ALTHING SERVICE [size|overload]. Runs a service at its largest documented size, and then under overload.

Each module of `services` has the ports and flags of its members, and a function for each half. reliability/tested-sizes.md lists the sizes.
"""

import importlib
import logging
import sys

from rig import new_cluster, say
from wire import allow_many_connections

# Three members that share a disk and a few cores pause for seconds while they are filled.
FLAGS = {"size": ["--election-timeout=5s", "--heartbeat-interval=500ms"], "overload": []}


def main(program: str, name: str, *halves: str) -> None:
    allow_many_connections()
    logging.getLogger("kazoo").setLevel(logging.CRITICAL)
    service = importlib.import_module(f"services.{name}")
    for half in halves or FLAGS:
        say(f"{name}: {half}")
        flags = getattr(service, f"{half.upper()}_FLAGS", service.FLAGS)
        with new_cluster(program, service.KEYSPACE, service.LISTEN, flags + FLAGS[half]) as cluster:
            getattr(service, half)(cluster)


if __name__ == "__main__":
    main(*sys.argv[1:])
