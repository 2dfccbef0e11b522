"""PyPI's dtmcli, unchanged, while the cluster loses its leader and then all members.

Usage: python_dtmcli.py URL. The script asks for a fault by printing "fault: NAME", and
reads from standard input the URL to go on with. It is also the service that is called.
"""

import json
import sys
import threading
import time
from collections import defaultdict
from collections.abc import Callable
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any
from urllib.parse import parse_qsl, urlsplit

import requests  # type: ignore[import-untyped]
from dtmcli import msg, saga, tcc, utils  # type: ignore[import-not-found]

DEADLINE_SECONDS = 120
OK, REFUSED, ONGOING = 200, 409, 425


class Bank:
    """Accounts behind dtm's barrier: a repeated call does nothing, nor does a needless undo."""

    def __init__(self) -> None:
        self.lock = threading.Lock()
        self.balances: dict[str, int] = defaultdict(int)
        self.calls: dict[str, list[str]] = defaultdict(list)
        self.applied: set[tuple[str, str, str]] = set()
        self.committed_messages: set[str] = set()
        self.is_stalling = False

    def answer(self, path: str, query: dict[str, str], body: dict[str, Any]) -> int:
        gid, branch, op = query["gid"], query["branch_id"], query["op"]
        with self.lock:
            if f"{op} {branch}" not in self.calls[gid]:
                self.calls[gid].append(f"{op} {branch}")
            if self.is_stalling and path in ("/refuse", "/check"):
                return ONGOING
            if path == "/check":
                return OK if gid in self.committed_messages else REFUSED
            if path == "/refuse":
                return REFUSED
            is_new = (gid, branch, op) not in self.applied
            self.applied.add((gid, branch, op))
            if is_new and path == "/add":
                self.balances[body["account"]] += body["amount"]
            if is_new and path == "/undo" and (gid, branch, "action") in self.applied:
                self.balances[body["account"]] -= body["amount"]
            return OK


BANK = Bank()


class Handler(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        url = urlsplit(self.path)
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        query = dict(parse_qsl(url.query))
        self.send_response(BANK.answer(url.path, query, json.loads(body or "{}")))
        self.send_header("Content-Length", "0")
        self.end_headers()

    do_GET = do_POST

    def log_message(self, *_: Any) -> None:
        pass


SERVER = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
SERVICE = f"http://127.0.0.1:{SERVER.server_port}"


def wait_until(what: str, holds: Callable[[], bool]) -> None:
    deadline = time.monotonic() + DEADLINE_SECONDS
    while not holds():
        assert time.monotonic() < deadline, f"timed out until {what}: {dict(BANK.calls)}"
        time.sleep(0.1)


def status(dtm: str, gid: str) -> str:
    answer = requests.get(f"{dtm}/query", params={"gid": gid}, timeout=30)
    answer.raise_for_status()
    return str(answer.json()["transaction"]["status"])


def expect(dtm: str, what: str, gid: str, outcome: str, calls: list[str]) -> None:
    wait_until(f"{what} ends", lambda: status(dtm, gid) in ("succeed", "failed"))
    assert status(dtm, gid) == outcome, what
    assert BANK.calls[gid] == calls, (what, BANK.calls[gid])
    print(f"  {what}: {', '.join(calls)}; {outcome}", flush=True)


def start_failing_saga(dtm: str) -> str:
    gid: str = utils.gen_gid(dtm)
    transfer = saga.Saga(dtm, gid)
    transfer.add({"account": "ann", "amount": -30}, f"{SERVICE}/add", f"{SERVICE}/undo")
    transfer.add({"account": "bob", "amount": 30}, f"{SERVICE}/refuse", f"{SERVICE}/undo")
    transfer.trans_base.retry_interval = 1
    transfer.submit()
    return gid


def prepare_message(dtm: str, commits: bool) -> str:
    """The sender dies between its local transaction and the submit."""
    gid: str = utils.gen_gid(dtm)
    message = msg.Msg(dtm, gid).add({"account": "cat", "amount": 5}, f"{SERVICE}/add")
    message.trans_base.timeout_to_fail = 1
    message.prepare(f"{SERVICE}/check")
    if commits:
        BANK.committed_messages.add(gid)
    return gid


def run_across(fault: str, dtm: str) -> str:
    """Starts one transaction of each type, asks for the fault, and checks how each ends."""
    BANK.is_stalling = True
    BANK.balances.clear()
    failing = start_failing_saga(dtm)
    sent, dropped = prepare_message(dtm, True), prepare_message(dtm, False)
    wait_until("the saga is half done", lambda: "action 02" in BANK.calls[failing])
    wait_until("both check-backs came", lambda: all(BANK.calls[g] for g in (sent, dropped)))
    assert BANK.balances == {"ann": -30}

    def two_branches(transaction: Any) -> None:
        nonlocal dtm
        urls = (f"{SERVICE}/try", f"{SERVICE}/add", f"{SERVICE}/cancel")
        transaction.call_branch({"account": "dan", "amount": -7}, *urls)
        print(f"fault: {fault}", flush=True)
        dtm = transaction.dtm = input()
        found = [status(dtm, gid) for gid in (failing, sent, dropped, transaction.gid)]
        assert found == ["submitted", "prepared", "prepared", "prepared"], found
        transaction.call_branch({"account": "eve", "amount": 7}, *urls)

    # dtmcli's TCC cannot set a time-out, but a prepare that comes first can.
    reserved = utils.gen_gid(dtm)
    prepare = {"gid": reserved, "trans_type": "tcc", "timeout_to_fail": DEADLINE_SECONDS}
    utils.check_result(requests.post(f"{dtm}/prepare", json=prepare, timeout=30))
    assert tcc.tcc_global_transaction(dtm, reserved, two_branches) == reserved
    BANK.is_stalling = False

    compensated = ["action 01", "action 02", "compensate 02", "compensate 01"]
    expect(dtm, "saga", failing, "failed", compensated)
    expect(dtm, "tcc", reserved, "succeed", ["try 01", "try 02", "confirm 02", "confirm 01"])
    expect(dtm, "message of a commit", sent, "succeed", ["msg 00", "action 01"])
    expect(dtm, "message of a rollback", dropped, "failed", ["msg 00"])
    assert BANK.balances == {"ann": 0, "cat": 5, "dan": -7, "eve": 7}, BANK.balances
    return dtm


def main() -> None:
    threading.Thread(target=SERVER.serve_forever, daemon=True).start()
    run_across("kill all members", run_across("kill the leader", sys.argv[1]))


if __name__ == "__main__":
    main()
