"""Compares sagas, TCC, XA and messages with a model of docs/services/sagas.md: the calls, their order, and the final status.

Each case draws a transaction, and what its services will answer. Cases run side by side, since retries take seconds.
The model allows no needless repeat of a call, which holds only while the leader stays.
"""

# mypy: disallow-untyped-defs

import json
import random
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from http.server import BaseHTTPRequestHandler
from urllib.parse import parse_qsl, urlsplit

from comparison import (
    COUNT,
    SEED,
    TIMEOUT_SECONDS,
    Cluster,
    Json,
    expect,
    matches,
    reached,
    serve,
    steps,
    three_members,
)

# An operation, and the number of its branch.
Call = tuple[str, int]
API = "/api/dtmsvr"
CASES_AT_ONCE = 50
REQUESTS_PER_CASE = 10
SUCCESS, FAILURE = {"http": 200, "dtm_result": "SUCCESS"}, {"http": 409, "dtm_result": "FAILURE"}
ANSWERS = {
    "done": [(200, ""), (200, '{"dtm_result":"SUCCESS"}')],
    "refused": [(409, ""), (200, '{"dtm_result":"FAILURE"}')],
    "later": [(425, ""), (200, "ONGOING")],
    "error": [(500, ""), (404, ""), (201, "")],
}
OUTCOMES = [f"{kind} {status}" for kind in ("saga", "concurrent_saga", "tcc", "xa", "msg") for status in ("succeed", "failed")]
OUTCOMES += [*ANSWERS, "retry limit", "timed out", "sender asked", "prepare refused", "result awaited"]
cases: dict[str, "Case"] = {}


def answer(request: BaseHTTPRequestHandler, body: str) -> tuple[int, str]:
    url = urlsplit(request.path)
    query = dict(parse_qsl(url.query))
    _, operation, branch = url.path.split("/")
    case, call = cases[query["gid"]], (operation, int(branch))
    case.arrived.append((call, query | {"method": request.command, "body": body, "header": request.headers["X-Case"]}))
    unused = case.answers.get(call)
    return unused.pop(0) if unused else (200, "")


class Case:
    def __init__(self, cluster: Cluster, service: str, number: int) -> None:
        self.cluster, self.service, self.gid = cluster, service, f"case-{number}"
        self.rng = random.Random(f"{SEED} {number}")
        self.kind = self.rng.choice(["saga", "saga", "concurrent_saga", "tcc", "xa", "msg", "msg"])
        self.branches = list(range(1, self.rng.randint(2, 5)))
        self.payloads = {it: self.rng.choice(["", json.dumps({"branch": it})]) for it in self.branches if self.kind != "xa"}
        self.name = {"gid": self.gid, "trans_type": self.kind.removeprefix("concurrent_")}
        self.request: Json = self.name | {"retry_interval": 1, "request_timeout": 60, "branch_headers": {"X-Case": self.gid}}
        self.answers: dict[Call, list[tuple[int, str]]] = {}
        self.arrived: list[tuple[Call, Json]] = []
        # The model: how often each call arrives, and which calls have ended before.
        self.wanted: dict[Call, tuple[int, list[Call]]] = {}
        cases[self.gid] = self

    def chance(self, probability: float) -> bool:
        return self.rng.random() < probability

    def url(self, operation: str, branch: int) -> str:
        return f"{self.service}/{operation}/{branch}"

    def post(self, route: str, body: Json | None = None) -> Json:
        return self.cluster.call(f"{API}/{route}", body or self.request)

    def script(self, call: Call, answers: list[str], after: Sequence[Call] | None = None) -> None:
        """By default, the call follows all that were scripted before."""
        self.wanted[call] = len(answers), list(self.wanted if after is None else after)
        self.answers[call] = [self.rng.choice(ANSWERS[it]) for it in answers]
        reached.update(answers)

    def setbacks(self, *more: str) -> list[str]:
        return [self.rng.choice(["later", "error", *more])] if self.chance(0.15) else []

    def until_done(self, operation: str, branches: Sequence[int], *, at_once: bool = False) -> None:
        earlier = list(self.wanted)
        for branch in branches:
            self.script((operation, branch), [*self.setbacks("refused"), "done"], earlier if at_once else None)

    def add_steps(self, *operations: str) -> None:
        self.request["steps"] = [{it: self.url(it, branch) for it in operations} for branch in self.branches]
        self.request["payloads"] = list(self.payloads.values())

    def saga(self) -> bool:
        self.add_steps("action", "compensate")
        undoable = [it for it in self.branches if self.chance(0.8)]
        for branch in set(self.branches) - set(undoable):
            self.request["steps"][branch - 1]["compensate"] = ""
        failing = self.rng.choice(self.branches) if self.chance(0.6) else None
        limit = self.rng.choice([None, None, 1, 2]) if failing else None
        for branch in self.branches[:failing]:
            if limit:
                self.script(("action", branch), ["error"] * (limit + 1) if branch == failing else ["done"])
            else:
                self.script(("action", branch), [*self.setbacks(), "refused" if branch == failing else "done"])
        if limit:
            self.request["retry_limit"] = limit
            reached["retry limit"] += 1
        if failing:
            self.until_done("compensate", [it for it in reversed(undoable) if it <= failing])
        if self.chance(0.5) and all(count == 1 for count, _ in self.wanted.values()):
            expect(self.post("submit", self.request | {"wait_result": True}), FAILURE if failing else SUCCESS, "result awaited")
        else:
            expect(self.post("submit"), SUCCESS)
        return not failing

    def concurrent_saga(self) -> bool:
        """A step that refuses waits for all others. Otherwise a race would decide which of them run."""
        self.add_steps("action", "compensate")
        failing = self.branches[-1] if self.chance(0.5) else None
        needs = {branch: [it for it in range(1, branch) if branch == failing or self.chance(0.4)] for branch in self.branches}
        for branch, earlier in needs.items():
            answers = [*self.setbacks(), "refused" if branch == failing else "done"]
            self.script(("action", branch), answers, [("action", it) for it in earlier])
        actions = list(self.wanted)
        for branch in self.branches if failing else []:
            later = [("compensate", it) for it in self.branches if branch in needs[it]]
            self.script(("compensate", branch), [*self.setbacks("refused"), "done"], actions + later)
        orders = {branch - 1: [it - 1 for it in earlier] for branch, earlier in needs.items()}
        self.request["custom_data"] = json.dumps({"concurrent": True, "orders": orders})
        expect(self.post("submit"), SUCCESS)
        return not failing

    def registration(self, branch: int) -> Json:
        urls = {it: self.url(it, branch) for it in (["url"] if self.kind == "xa" else ["confirm", "cancel"])}
        return self.name | urls | {"branch_id": f"{branch:02}", "data": self.payloads.get(branch, "")}

    def two_phases(self) -> bool:
        decision, at_once = self.rng.choice(["submit", "submit", "abort", None]), self.chance(0.5)
        operation = "url" if self.kind == "xa" else "confirm" if decision == "submit" else "cancel"
        self.until_done(operation, self.branches[::-1], at_once=at_once or self.kind == "xa")
        self.request["timeout_to_fail"] = 600 if decision else 2
        expect(self.post("submit"), {"http": 500})
        expect(self.post("prepare"), SUCCESS)
        calls = ((it, self.cluster.send(f"{API}/registerBranch", self.registration(it))) for it in self.branches)
        for branch, receive in list(calls) if at_once else calls:
            reply = receive()
            if decision or not matches(reply, FAILURE):
                expect(reply, SUCCESS)
            else:
                # The time-out came first.
                del self.wanted[operation, branch]
        if decision:
            expect(self.post("registerBranch", self.registration(self.rng.choice(self.branches))), SUCCESS)
            expect(self.arrived, [])
            expect(self.post(decision), SUCCESS)
            expect(self.post("abort" if decision == "submit" else "submit"), FAILURE)
            expect(self.post("registerBranch", self.registration(9)), FAILURE)
        elif self.wanted:
            reached["timed out"] += 1
        return decision == "submit"

    def msg(self) -> bool:
        self.add_steps("action")
        routes = self.rng.choice([["submit"], ["prepare", "submit"], ["prepare", "prepare", "abort"], ["prepare"], ["prepare"]])
        is_abandoned, is_sent = routes == ["prepare"], "abort" not in routes
        self.request |= {"concurrent": self.chance(0.3), "timeout_to_fail": 1 if is_abandoned else 600}
        if "prepare" in routes:
            if self.chance(0.3):
                expect(self.post("prepare"), {"http": 400}, "prepare refused")
            self.request["query_prepared"] = self.url("msg", 0)
        if is_abandoned:
            is_sent = self.chance(0.5)
            self.script(("msg", 0), [*self.setbacks(), "done" if is_sent else "refused"])
            reached["sender asked"] += 1
        if is_sent:
            self.until_done("action", self.branches, at_once=self.request["concurrent"])
        for route in routes:
            expect(self.arrived, [])
            expect(self.post(route), SUCCESS)
        return is_sent

    def status(self) -> str:
        return str(self.cluster.call(f"{API}/query?gid={self.gid}")["transaction"]["status"])

    def compare_calls(self, succeeds: bool) -> None:
        calls = [call for call, _ in self.arrived]
        expect(sorted(calls), sorted(call for call, (count, _) in self.wanted.items() for _ in range(count)))
        for index, ((operation, branch), seen) in enumerate(self.arrived):
            late = set(self.wanted[operation, branch][1]) & set(calls[index:])
            assert not late, f"{operation} {branch} came before {late}"
            body = self.payloads.get(branch, "")
            wanted = {"op": operation, "branch_id": f"{branch:02}", "method": "POST" if body else "GET", "body": body, "header": self.gid}
            if self.kind == "xa":
                wanted |= {"op": "commit" if succeeds else "rollback", "method": "POST"}
            expect(seen, self.name | wanted)

    def run(self) -> None:
        try:
            succeeds = {"saga": self.saga, "concurrent_saga": self.concurrent_saga, "msg": self.msg}.get(self.kind, self.two_phases)()
            deadline = time.monotonic() + TIMEOUT_SECONDS
            while self.status() not in ("succeed", "failed") and time.monotonic() < deadline:
                time.sleep(0.5)
            status = "succeed" if succeeds else "failed"
            expect(self.status(), status, f"{self.kind} {status}")
            expect(self.post("submit"), SUCCESS if succeeds else FAILURE)
            self.compare_calls(succeeds)
        except AssertionError as error:
            error.add_note(f"in {self.request}\nwith the calls {[call for call, _ in self.arrived]}")
            raise


def main() -> None:
    with three_members() as cluster, ThreadPoolExecutor(CASES_AT_ONCE) as pool:
        cluster.admin("keyspace create system")
        cluster.wait_for(f"{API}/all")
        service = serve(answer)
        for _ in steps(max(1, COUNT // REQUESTS_PER_CASE // CASES_AT_ONCE), OUTCOMES):
            list(pool.map(Case.run, [Case(cluster, service, len(cases)) for _ in range(CASES_AT_ONCE)]))
        for case in cases.values():
            assert len(case.arrived) == sum(count for count, _ in case.wanted.values()), f"{case.gid} was called after its end"


if __name__ == "__main__":
    main()
