"""Plays one scene. This is the first process of new namespaces, so its machines, files and processes end with it."""

import contextlib
import json
import os
import shutil
import signal
import subprocess
import sys
import time
from itertools import pairwise
from pathlib import Path

import output
import page
from terminal import TIMED_OUT, Outcome, Terminal

HERE = Path(__file__).resolve().parent
REPOSITORY = HERE.parents[2]
REPEAT_SECONDS = 40
NAMESPACES = ["unshare", "--net", "--mount", "--pid", "--kill-child", "--mount-proc"]


def prepare(root: Path, programs: dict[str, str]) -> None:
    """Fills the scene's directory. The machines hide the home directories, so all that they need is copied or mounted here."""
    subprocess.run(["mount", "-t", "tmpfs", "-o", "mode=755", "scene", root], check=True)
    shutil.copytree(HERE / "bin", root / "bin")
    shutil.copytree(REPOSITORY / "ops", root / "ops")
    shutil.copy(HERE / "scenes.sh", root)
    (root / "programs").mkdir()
    for name, path in programs.items():
        if Path(path).is_dir():
            (root / "programs" / name).mkdir()
        else:
            (root / "programs" / name).touch()
        subprocess.run(["mount", "--bind", "-o", "ro", path, root / "programs" / name], check=True)
    cluster, user = production_scripts()
    (root / "production.sh").write_text(cluster)
    (root / "shop_user.sh").write_text(user)
    subprocess.run([root / "bin/machine", "network"], env={"SCENE": str(root), "PATH": "/usr/sbin:/usr/bin"}, check=True)


def production_scripts() -> tuple[str, str]:
    """Returns the commands of the production guide up to its comment `cluster_is_ready`, and the next step, which creates its user."""
    script = ""
    for step, following in pairwise(page.scenes((REPOSITORY / "docs/operating/production.md").read_text())[0].steps[1:]):
        if step.block.text.strip() == "cluster_is_ready":
            return script, commands(following.block)
        script += commands(step.block)
    raise page.PageError("production.md has no comment `cluster_is_ready`")


def commands(block: page.Block) -> str:
    """Returns the shell commands for a block, which may be a file that the reader saves."""
    if name := block.options.get("file"):
        return f"cat > {name} <<'END_OF_FILE'\n{block.text}END_OF_FILE\n"
    return block.text


class Player:
    """Takes the steps of a scene, and remembers the ids and times that they print."""

    def __init__(self, terminal: Terminal) -> None:
        self.terminal = terminal
        self.values: dict[str, str] = {}

    def take(self, step: page.Step) -> Outcome:
        """Runs a step. One that has to wait for its output is repeated until it is right, or the time is over."""
        options, typed = step.block.options, output.substitute(commands(step.block), self.values)
        if "ctrl-c" in options:
            return self.terminal.interrupt()
        if "background" in options:
            self.terminal.start(typed)
        deadline = time.monotonic() + (REPEAT_SECONDS if options.keys() & {"repeat", "background"} else 0)
        while True:
            outcome = Outcome(self.terminal.job_output(), 0) if "background" in options else self.terminal.run(typed)
            if time.monotonic() >= deadline or (has_status(step, outcome) and self.is_shown(step, outcome)):
                return outcome
            time.sleep(1)

    def is_shown(self, step: page.Step, outcome: Outcome) -> bool:
        """Returns whether the page shows what the step printed. Commands in comments may print anything."""
        if step.block.language in ("scene", "test"):
            return True
        shown, options = (step.output.text, step.output.options) if step.output else ("", {})
        varies = options["varies"].split(",") if "varies" in options else []
        values = output.match(shown, outcome.printed, varies, "unordered" in options)
        self.values |= values or {}
        return values is not None


def has_status(step: page.Step, outcome: Outcome) -> bool:
    """Returns whether the step ended as the page says."""
    return str(outcome.status) in step.block.options.get("exit", "0").split(",")


def last_logs(root: Path) -> str:
    """Returns the end of each service's log."""
    logs = sorted(root.glob("machines/*/*.log"))
    return "".join(f"--- {log.parent.name}: {log.stem}\n{log.read_text(errors='replace')[-600:]}" for log in logs)


def main() -> None:
    """Reads its task from standard input, and prints a line of JSON for each step. A failed comment or a timeout ends the scene."""
    # A run in the background inherits an ignored SIGINT. Its programs would ignore the pages' Ctrl-C too.
    signal.signal(signal.SIGINT, signal.SIG_DFL)
    task = json.load(sys.stdin)
    root = Path(task["root"])
    prepare(root, task["programs"])
    player = Player(Terminal(root))
    for step in page.scenes(task["page"])[task["scene"]].steps:
        outcome = player.take(step)
        report = {"printed": outcome.printed, "status": outcome.status, "is_shown": player.is_shown(step, outcome)}
        if not has_status(step, outcome):
            report["logs"] = last_logs(root)
        print(json.dumps(report), flush=True)
        if not has_status(step, outcome) and (step.block.language != "sh" or outcome.status == TIMED_OUT):
            break
    for machine in root.glob("machines/*"):
        subprocess.run([root / "bin/machine", "off", machine.name], env={"SCENE": str(root), "PATH": "/usr/sbin:/usr/bin"}, check=False)
    with contextlib.suppress(ChildProcessError):
        while os.waitpid(-1, os.WNOHANG)[0]:
            pass


if __name__ == "__main__":
    main()
