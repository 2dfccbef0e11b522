# mypy: disallow-untyped-defs
"""Recognises the differences from Consul that docs/migrating/consul.md and docs/internals/consul-differences.md list."""

import json
import re

from differential import agrees
from generator import MIXED_KEY, Request

Answer = tuple[int, str]

NAME = re.compile(r"db\d|cache|web-1|api|spare|disk|serfhealth|:up", re.IGNORECASE)
MIXED_ENTRY = re.compile(rf'{{[^{{}}]*{MIXED_KEY}"[^{{}}]*}}')
# Paths, and what Consul 1.8 answers there for an id that it does not know.
UNKNOWN_IDS = [
    (r"agent/\w+/deregister/", "200 $"),
    ("agent/check/", "500 .* (does not have associated TTL|does not exist)$"),
    ("agent/service/maintenance/", "404 No service registered"),
    ("agent/health/service/id/.*format=text", '404 "ServiceId'),
]


def reason(request: Request, theirs: Answer, ours: Answer, varies_case: bool) -> str | None:
    if varies_case:
        theirs, ours = with_lower_names(theirs), with_lower_names(ours)
        if agrees(theirs, ours):
            return "first spelling"
    if agrees(without_lock_index(theirs), without_lock_index(ours)):
        return "LockIndex"
    if agrees((theirs[0], theirs[1].replace('"LockDelay": 120', '"LockDelay": 60')), ours):
        return "LockDelay"
    if ours[0] == 404 and any(re.match(path, request.path) and re.match(old, f"{theirs[0]} {theirs[1]}") for path, old in UNKNOWN_IDS):
        return "unknown id"
    if request.path.startswith("agent/checks") and (theirs == (200, "{}") or theirs[0] == 500) and ours[1].startswith("Failed to create boolean"):
        return "invalid filter on agent/checks"
    if "acquire=" in request.path and theirs == (200, "false") and ours[1].startswith(("invalid session", "missing session")):
        return "a lock delay hides other errors"
    if request.path.startswith("agent/health/service/name/") and (theirs, ours) == ((503, "critical"), (503, "maintenance")):
        return "maintenance beside a critical instance"
    if theirs[0] == ours[0] == 409:
        delayed = [error for error in json.loads(ours[1])["Errors"] if error["What"].endswith("lock delay")]
        if json.loads(theirs[1])["Errors"] == delayed:
            return "a lock delay hides other errors"
    return None


def with_lower_names(answer: Answer) -> Answer:
    return answer[0], NAME.sub(lambda name: name[0].lower(), answer[1])


def without_lock_index(answer: Answer) -> Answer:
    return answer[0], MIXED_ENTRY.sub(lambda entry: re.sub(r'"LockIndex": \d+', '"LockIndex": 0', entry[0]), answer[1])
