# mypy: disallow-untyped-defs
"""The columns of the table: what happens to a system while the applications run."""

import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterable
from contextlib import ExitStack
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import promises
from systems import Machine, System

Trouble = Callable[[System], None]


class OversizedTrouble(AssertionError):
    """The trouble was worse than its column says, so the cells cannot be compared. The next one will be smaller."""


def in_turn(fault: Callable[[System, Machine], None], victims: Callable[[System], Iterable[Machine]] = lambda it: it.victims()) -> Trouble:
    def run(system: System) -> None:
        for machine in victims(system):
            fault(system, machine)
            system.await_health()
            time.sleep(2)

    return run


def restart(system: System, machine: Machine) -> None:
    machine.stop(signal.SIGTERM)
    machine.start(system.commands(machine))


def kill(system: System, machine: Machine) -> None:
    machine.stop(signal.SIGKILL)
    time.sleep(10)
    machine.start(system.commands(machine))


def freeze(seconds: float, _: System, machine: Machine) -> None:
    machine.send(signal.SIGSTOP)
    time.sleep(seconds)
    machine.send(signal.SIGCONT)


def partition(system: System, machine: Machine) -> None:
    """It outlasts a session of `consul lock`, which expires after 30 s."""
    others = [it for it in system.machines if it is not machine]
    with ExitStack() as rules:
        rules.enter_context(machine.dropping(others))
        for other in others:
            rules.enter_context(other.dropping([machine]))
        time.sleep(40)


def slow_syncs(system: System) -> None:
    with ExitStack() as disks:
        for machine in system.machines:
            disks.enter_context(machine.delaying_syncs(50))
        time.sleep(10)


def kill_on_slow_disks(system: System, machine: Machine) -> None:
    """The disks stay slow for over twice as long as ZooKeeper's election takes, so that an election which never ends is noticed."""
    with ExitStack() as disks:
        for other in system.machines:
            if other is not machine:
                disks.enter_context(other.delaying_syncs(1500))
        machine.stop(signal.SIGKILL)
        time.sleep(30)
    machine.start(system.commands(machine))


def pauses(system: System) -> None:
    """It does not wait for health in between, since a Sentinel that was paused stays in its TILT mode for 30 s."""
    for seconds in (1, 2, 3):
        for machine in system.machines:
            freeze(seconds, system, machine)
            time.sleep(4)
    system.await_health()


def neighbour(behaviour: str, system: System) -> None:
    """Only Redis and etcd have requests that take seconds. On Althing, the clients of the other protocols must not notice them."""
    program = Path(__file__).with_name("neighbours.py")
    for protocol, port in system.NEIGHBOURS.items():
        command = [sys.executable, "-B", str(program), behaviour, protocol, system.addresses(port)]
        ended = subprocess.run(command, cwd=system.directory, check=False, timeout=600)
        system.await_health()
        if ended.returncode == os.EX_TEMPFAIL:
            raise OversizedTrouble(f"{behaviour} with {protocol}'s protocol")
        ended.check_returncode()
    time.sleep(2)


@dataclass(frozen=True)
class Column:
    title: str
    trouble: Trouble
    # It runs beside the applications too, but their pauses and errors do not count yet.
    preparation: Trouble | None = None


# By their names on the command line.
COLUMNS = {
    "restart": Column(promises.ROLLING_RESTART, in_turn(restart, lambda it: it.machines * promises.RESTART_ROUNDS)),
    "kill": Column(promises.KILL, in_turn(kill)),
    "freeze": Column(promises.FREEZE, in_turn(partial(freeze, 20))),
    "partition": Column(promises.PARTITION, in_turn(partition)),
    "slow-syncs": Column(promises.SLOW_SYNCS, slow_syncs),
    "slow-syncs-one-dead": Column(promises.SLOW_SYNCS_ONE_DEAD, in_turn(kill_on_slow_disks)),
    "pause": Column(promises.PAUSE, pauses),
    "slow-command": Column(promises.SLOW_COMMAND, partial(neighbour, "slow-command"), partial(neighbour, "measure")),
    "slow-script": Column(promises.SLOW_SCRIPT, partial(neighbour, "slow-script")),
    "timeouts": Column(promises.TIMEOUTS, partial(neighbour, "timeouts"), partial(neighbour, "measure")),
}
