"""A cluster of one with a Redis keyspace."""

import signal
from collections.abc import Iterator
from contextlib import closing, contextmanager

import starter
from resp import Connection, Refusal
from starter import wait_until


class Member(starter.Member):
    @property
    def port(self) -> int:
        return self.ports["redis"]

    def serves(self, *logins: str) -> bool:
        """Whether it takes a write, after these commands."""
        self.assert_runs()
        try:
            with closing(Connection(self.port)) as connection:
                return not any(isinstance(reply, Refusal) for reply in connection.pipeline([*logins, "del probe"]))
        except OSError:
            return False

    def restart(self, how: signal.Signals, *logins: str) -> None:
        self.stop(how)
        self.start()
        wait_until(lambda: self.serves(*logins))


@contextmanager
def new_member(program: str, *flags: str) -> Iterator[Member]:
    with Member.cluster(program, listen=["redis"], flags=flags) as (member,):
        wait_until(member.serves)
        yield member
