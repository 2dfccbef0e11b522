# mypy: disallow-untyped-defs
"""The rule by which a resource has levelled off.

A run has three thirds. The first fills caches and retentions, and the other two have the same load and faults. A third's level is the
mean of the middle half of its sorted samples. The last level may exceed the one before it by the resource's allowance.
"""

from dataclasses import dataclass
from statistics import fmean

# Pairs of the seconds since the start, and a value.
Curve = list[tuple[float, float]]

SAMPLE_SECONDS = 5
# A third with a smaller share of its samples has no level.
SAMPLED_SHARE_MIN = 0.75


@dataclass
class Allowance:
    """The larger of a share of the earlier level, and an amount."""

    share: float
    amount: float


ALLOWANCES = {
    "memory_mib": Allowance(0.05, 2),
    "disk_mib": Allowance(0.10, 2),
    "archive_mib": Allowance(0.10, 2),
    "descriptors": Allowance(0, 8),
    "threads": Allowance(0, 3),
    "series": Allowance(0, 30),
}


@dataclass
class Verdict:
    outcome: str
    middle: float | None
    last: float | None


def level(curve: Curve, start: float, end: float) -> float | None:
    values = sorted(value for at, value in curve if start <= at < end)
    if len(values) < SAMPLED_SHARE_MIN * (end - start) / SAMPLE_SECONDS:
        return None
    quarter = len(values) // 4
    return round(fmean(values[quarter : len(values) - quarter]), 1)


def judge(resource: str, curve: Curve, seconds: float) -> Verdict:
    middle = level(curve, seconds / 3, seconds * 2 / 3)
    last = level(curve, seconds * 2 / 3, seconds)
    if middle is None or last is None:
        return Verdict("too few samples", middle, last)
    allowance = ALLOWANCES[resource]
    grows = last - middle > max(allowance.share * middle, allowance.amount)
    return Verdict("grows" if grows else "level", middle, last)
