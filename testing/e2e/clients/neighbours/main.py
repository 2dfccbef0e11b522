"""Usage: main.py PORTS_AS_JSON MEMBER_PID ELEMENTS [PORT...]. Lets a greedy client loose on each port in turn, while bystanders go on."""

import json
import multiprocessing
import os
import re
import resource
import subprocess
import sys
import time

import bystanders
import greedy
import overtaking
from wire import Http

SECONDS = 5
# Of the rounds that the bystanders complete alone, the part that they must complete beside expensive reads that last as long.
ROUNDS_PART_MIN = 0.1


def doctor_says(pattern: str) -> None:
    deadline = time.monotonic() + 30
    while True:
        said = subprocess.run([os.environ["ALTHING"], "doctor"], capture_output=True, text=True, check=False).stdout
        if any(re.search(pattern, line) for line in said.splitlines() if not line.lstrip().startswith("ok")):
            return
        assert time.monotonic() < deadline, f"the doctor does not say {pattern!r}:\n{said}"
        time.sleep(0.5)


def main() -> None:
    ports, pid, elements = json.loads(sys.argv[1]), int(sys.argv[2]), int(sys.argv[3])
    resource.setrlimit(resource.RLIMIT_NOFILE, (2_048, 2_048))
    control, theirs = multiprocessing.Pipe()
    multiprocessing.Process(target=bystanders.serve, args=(ports, theirs), daemon=True).start()
    theirs.close()

    def measure() -> bystanders.Served:
        control.send(None)
        return control.recv()

    def mebibytes(metric: str) -> int:
        metrics = Http(ports["client"], "127.0.0.1").call("GET", "/metrics")[1]
        return int(re.findall(rf"^{metric} (\d+)", metrics, re.MULTILINE)[0]) >> 20

    def report(phase: str, note: str = "") -> bystanders.Served:
        served = measure()
        figures = "  ".join(f"{name} {ms:6.1f} ms ({ms / baseline.p99_ms[name]:4.1f}x)" for name, ms in served.p99_ms.items())
        resident = mebibytes("process_resident_memory_bytes")
        print(f"{phase:<17} {served.rounds:4} rounds, p99: {figures}  {resident:4} MiB  {note}", flush=True)
        return served

    measure()
    time.sleep(SECONDS)
    baseline = measure()
    for name in sys.argv[4:] or [name for name in ports if name != "quiet"]:
        port = ports[name]
        if name in overtaking.COMMANDS:
            overtaking.check(pid, name, port, ports["quiet"])
        with greedy.idle(port) as leak:
            report(f"{name} idle")
            # The peer port keeps only a few strangers waiting, so it never runs short.
            if name != "peer":
                leak()
                doctor_says(f"too many connections.*({port}|{name.upper()} port) has .* from 127.0.0.2")
        time.sleep(1)
        measure()
        if name in greedy.FILLS:
            with greedy.FILLS[name](port, elements) as filled:
                report(f"{name} writes", f"refused {filled.refusal}")
                if filled.cause:
                    doctor_says(filled.cause)
                measure()
                rounds = report(f"{name} reads", f"{greedy.read(port, filled.reads, SECONDS) >> 20} MiB read").rounds
                assert rounds >= ROUNDS_PART_MIN * baseline.rounds, f"the bystanders completed {rounds} rounds, and {baseline.rounds} alone"
            deadline = time.monotonic() + 60
            while held := mebibytes("althing_memory_buffer_bytes"):
                assert time.monotonic() < deadline, f"{held} MiB are still held for clients that have left"
                time.sleep(0.5)
    measure()
    print("the lease and the session are alive, and the doctor named every cause")


if __name__ == "__main__":
    main()
