"""The reader's terminal: one Bash on the administrator's machine, which keeps its variables from block to block."""

import select
import subprocess
from dataclasses import dataclass
from pathlib import Path

BLOCK_TIMEOUT_SECONDS = 240
TIMED_OUT = 124


@dataclass
class Outcome:
    """What a block printed, and the exit status of its first command that failed."""

    printed: str
    status: int


class Terminal:
    """Runs blocks. `root` is the scene's directory, which all machines share."""

    def __init__(self, root: Path) -> None:
        self.root = root
        self.shell = subprocess.Popen(
            [root / "bin/ssh", "admin", "exec bash"],
            env={"SCENE": str(root), "PATH": f"{root}/bin:/usr/sbin:/usr/bin"},
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
        )
        # With job control, a job in the background can be interrupted as if it ran in another terminal.
        self._send(f"set -m; source {root}/scenes.sh; trap 'first_failure=${{first_failure:-$?}}' ERR")

    def run(self, commands: str) -> Outcome:
        """Runs all the commands, as if they were pasted."""
        script, output = self.root / "block.sh", self.root / "block.out"
        script.write_text(commands)
        # A new file, because a job in the background may still write to the last one.
        output.unlink(missing_ok=True)
        status = self._send(f"source {script} >{output} 2>&1 </dev/null")
        return Outcome(output.read_text(errors="replace"), status)

    def start(self, commands: str) -> None:
        """Starts commands that keep running."""
        (self.root / "job.sh").write_text(commands)
        (self.root / "job.out").write_text("")
        self._send(f"(source {self.root}/job.sh) >>{self.root}/job.out 2>&1 </dev/null & job=$!")

    def job_output(self) -> str:
        """Returns what the commands of `start` have printed so far."""
        return (self.root / "job.out").read_text(errors="replace")

    def interrupt(self) -> Outcome:
        """Presses Ctrl-C for the commands of `start`, and returns what they print afterwards."""
        before = len(self.job_output())
        status = self._send("kill -INT -- -$job; wait $job")
        return Outcome(self.job_output()[before:], status)

    def _send(self, line: str) -> int:
        """Returns the line's exit status, or `TIMED_OUT`."""
        assert self.shell.stdin and self.shell.stdout
        self.shell.stdin.write(f"first_failure=\n{line}\necho ${{first_failure:-$?}}\n")
        self.shell.stdin.flush()
        if not select.select([self.shell.stdout], [], [], BLOCK_TIMEOUT_SECONDS)[0]:
            return TIMED_OUT
        return int(self.shell.stdout.readline() or 255)
