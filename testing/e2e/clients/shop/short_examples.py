# mypy: disallow-untyped-defs
"""Runs the programs of examples/coordination."""

import re
from pathlib import Path

from parts import Cluster, started


def fenced_lock(cluster: Cluster, programs: Path) -> None:
    with started(cluster, programs / "fenced-lock") as example:
        assert "Alice writes again, and is refused" in example.output()
        assert "The report is Bob's version" in example.output()
    print("ok  fenced-lock")


def election(cluster: Cluster, programs: Path) -> None:
    with started(cluster, programs / "election") as example:
        terms = re.findall(r"(\w+) leads with fence (\d+)\n\1 has run the job", example.output())
        assert sorted(name for name, _ in terms) == ["Alice", "Bob", "Carol"]
        assert int(terms[0][1]) < int(terms[1][1]) < int(terms[2][1])
        assert cluster.keys("default", "examples/last-") == {"job": terms[2][0]}
    print("ok  election")


def atomic_commit(cluster: Cluster, programs: Path, protocol: str, kill_at: str | None) -> None:
    """The transaction must end while the killed coordinator is still dead."""
    arguments = [protocol, "--pause", kill_at] if kill_at else [protocol]
    with started(cluster, programs / "atomic-commit", arguments) as example:
        if kill_at:
            with cluster.fault("kill", example.printed(r"kill the coordinator, (\w+)\n")):
                example.output()
        commits = kill_at != "before-vote"
        assert f"is {'Committed' if commits else 'Aborted'} at both participants" in example.output()
        assert ("hotel gets PreCommit" in example.output()) == (commits and protocol == "3pc")
    print("ok  atomic-commit", *arguments)
