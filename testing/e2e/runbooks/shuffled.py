"""One cluster lives through its runbooks, in the order that a seed chooses. It needs root."""

import argparse
import os
import random
import shutil
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import play
from terminal import TIMED_OUT, Terminal

HERE = Path(__file__).resolve().parent
# Functions of shuffled/runbooks.sh. These change a file on every machine, which outdates all earlier copies of the directory.
CHANGING = ["renew", "replace_cas", "change_setting", "add_port", "rotate_data_key", "change_password", "renew_from_fast_clock"]
OTHERS = [
    "replace_member",
    "add_and_remove_member",
    "restore_keyspace",
    "reshard",
    "revoke_token",
    "lose_agent",
    "block_gossip",
    "edit_on_machine",
    "deploy_invalid_setting",
    "restart_with_taken_port",
    "lose_settings",
    "skip_a_step",
    "revoke_certificate_in_use",
    "meet_odd_machine",
]
REPEATED = 3
# Functions of shuffled/checks.sh.
CHECKS = [
    "members_can_restart",
    "clients_find_their_data",
    "ports_are_open",
    "revoked_stays_revoked",
    "envoy_connects",
    "admin_env_serves_etcdctl",
    "gossip_is_whole",
]


def steps(seed: int, only: list[str]) -> list[str]:
    """Returns the commands of one order. Each begins by seeding the shell's choices of members and interruptions."""
    chance = random.Random(seed)
    runbooks = CHANGING + OTHERS + chance.sample(CHANGING, REPEATED)
    chance.shuffle(runbooks)
    commands = []
    for index, runbook in enumerate(only or runbooks):
        commands.append(f"keep_copy {index}; {runbook}")
        if runbook == "replace_cas" or (runbook in CHANGING and not only and chance.random() < 0.4):
            commands.append(f"deploy_from_copy {chance.choice([index, chance.randint(0, index)])}")
    return [f"RANDOM={chance.randrange(2**15)}; {command}" for command in commands]


def holds(terminal: Terminal, command: str) -> bool:
    """Runs commands in the cluster's directory, up to the first that fails, and prints what led to a failure."""
    outcome = terminal.run(f"(as_administrator; {command})")
    if outcome.status != 0:
        print(f"FAULT in {command}:\n{outcome.printed[-2500:]}", flush=True)
    if outcome.status == TIMED_OUT:
        raise TimeoutError(command)
    return outcome.status == 0


def live(options: argparse.Namespace, seed: int) -> bool:
    """Plays one order. This is the first process of new namespaces, so its machines end with it."""
    root = Path(options.root)
    play.prepare(root, dict(program.split("=", 1) for program in options.program))
    shutil.copytree(HERE / "shuffled", root / "shuffled")
    terminal = Terminal(root)
    terminal.run("".join(f"source {root}/shuffled/{name}.sh\n" for name in ("site", "runbooks", "checks")))
    passed = True
    for command in ["set_up", *steps(seed, options.only)]:
        began = time.monotonic()
        results = [holds(terminal, it) for it in (command, *CHECKS)]
        print(f"seed {seed}: {command.split('; ')[-1]}: {'holds' if all(results) else 'FAILED'} ({time.monotonic() - began:.0f} s)", flush=True)
        passed &= all(results)
        if not passed and not options.keep_going:
            print(play.last_logs(root))
            break
    return passed


def main() -> int:
    """Plays each seed on a cluster of its own."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("seeds", nargs="+", type=int)
    parser.add_argument("--program", action="append", default=[], metavar="NAME=FILE", help="a program to install on the machines")
    parser.add_argument("--only", nargs="+", default=[], choices=CHANGING + OTHERS, help="these runbooks, in this order")
    parser.add_argument("--keep-going", action="store_true", help="go on after a fault")
    parser.add_argument("--root", help=argparse.SUPPRESS)
    parser.add_argument("--play", type=int, help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.root and os.getpid() == 1:
        return 0 if live(options, options.play) else 1
    failed = []
    for seed in options.seeds:
        with tempfile.TemporaryDirectory(dir="/tmp") as root:
            command = [*play.NAMESPACES, sys.executable, "-B", *sys.argv, f"--root={root}", f"--play={seed}"]
            if subprocess.run(command, check=False).returncode != 0:
                failed.append(seed)
    print(f"shuffled runbooks: {len(options.seeds) - len(failed)} of {len(options.seeds)} orders hold")
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
