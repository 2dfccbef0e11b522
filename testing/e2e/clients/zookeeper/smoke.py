"""kazoo on three members, while the leader and then all members are killed."""

import contextlib
import itertools
import logging
import threading

import control
import jute
from kazoo.client import KazooClient, KazooState
from kazoo.exceptions import ConnectionLoss, NodeExistsError
from kazoo.retry import KazooRetry

WRITES_PER_PHASE = 20


def connect(hosts: list[str]) -> tuple[KazooClient, list[str]]:
    retry = KazooRetry(max_tries=-1, delay=0.05, max_delay=0.2)
    client = KazooClient(",".join(hosts), timeout=40, connection_retry=retry, command_retry=retry, randomize_hosts=False)
    states: list[str] = []
    client.add_listener(states.append)
    client.start(timeout=control.DEADLINE_SECONDS)
    return client, states


def create(client: KazooClient, path: str, ephemeral: bool = False) -> None:
    """A slow machine may have an election at any time. Then the first attempt may have succeeded unseen."""
    with contextlib.suppress(NodeExistsError):
        client.retry(client.create, path, ephemeral=ephemeral)


def abandon_a_session() -> bool:
    """Creates an ephemeral node in a session with the shortest timeout, and never uses that again."""
    with contextlib.suppress(OSError):
        connection = jute.Connection(control.HOSTS[control.leader()], timeout_ms=4_000)
        connection.send((jute.CREATE, jute.create("/abandoned", flags=1)))
        reply = connection.receive()
        return reply is not None and reply.error == 0
    return False


class Writer(threading.Thread):
    """Creates sequential nodes, and remembers those that were acknowledged."""

    def __init__(self, client: KazooClient) -> None:
        super().__init__(daemon=True)
        self.client = client
        self.acknowledged: list[str] = []
        self.stopped = threading.Event()

    def run(self) -> None:
        while not self.stopped.wait(0.005):
            try:
                self.acknowledged.append(self.client.create("/log/entry-", sequence=True))
            except ConnectionLoss:
                continue

    def wait_for_progress(self) -> None:
        wanted = len(self.acknowledged) + WRITES_PER_PHASE
        control.wait_until(lambda: len(self.acknowledged) >= wanted, "writes go on")


def check_every_member(acknowledged: list[str], holder_session: int) -> None:
    """A new session sees all that was acknowledged, without a sync."""
    for host in control.HOSTS:
        client, _ = connect([host])
        present = {f"/log/{name}" for name in client.retry(client.get_children, "/log")}
        assert present >= set(acknowledged), f"{host} lost {set(acknowledged) - present}"
        assert client.retry(client.exists, "/holder").ephemeralOwner == holder_session
        client.stop()


def main() -> None:
    leader = control.leader()
    holder, holder_states = connect(control.HOSTS[leader:] + control.HOSTS[:leader])
    create(holder, "/log")
    create(holder, "/setting")
    create(holder, "/holder", ephemeral=True)
    rival, rival_states = connect(control.HOSTS[::-1])
    session = holder.retry(holder.exists, "/holder").ephemeralOwner
    assert session != 0
    lock = holder.Lock("/lock", "holder")
    assert lock.acquire(timeout=control.DEADLINE_SECONDS)
    seen: list[bytes] = []
    holder.DataWatch("/setting", lambda data, _stat: seen.append(data))
    writer = Writer(rival)
    writer.start()
    writer.wait_for_progress()

    control.kill(leader)
    writer.wait_for_progress()
    control.wait_until(abandon_a_session, "a short session has a node")
    control.start(leader)
    check_every_member(list(writer.acknowledged), session)

    everybody = range(len(control.HOSTS))
    control.kill(*everybody)
    acknowledged = list(writer.acknowledged)
    control.start(*everybody)
    check_every_member(acknowledged, session)
    writer.wait_for_progress()
    writer.stopped.set()
    writer.join()
    assert all(earlier < later for earlier, later in itertools.pairwise(writer.acknowledged))

    rival.retry(rival.set, "/setting", b"new")
    control.wait_until(lambda: seen[-1] == b"new", "the watch fires")
    waiting = rival.Lock("/lock", "rival")
    assert not waiting.acquire(blocking=False), "the lock has two holders"
    control.wait_until(lambda: rival.retry(rival.exists, "/abandoned") is None, "the abandoned session expires")
    assert KazooState.LOST not in holder_states + rival_states
    assert holder.retry(holder.exists, "/holder").ephemeralOwner == session
    lock.release()
    assert waiting.acquire(timeout=control.DEADLINE_SECONDS)
    holder.stop()
    control.wait_until(lambda: rival.retry(rival.exists, "/holder") is None, "the closed session's node goes")
    rival.stop()
    print(f"zookeeper: sessions, a lock, a watch and {len(writer.acknowledged)} writes outlived the leader and then all members")


if __name__ == "__main__":
    logging.getLogger("kazoo").setLevel(logging.CRITICAL)
    main()
