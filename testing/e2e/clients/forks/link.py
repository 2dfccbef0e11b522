"""A TCP link that holds chosen messages back: the clients' load balancer, or the cluster's way to a database."""

import threading
import time

from relay import Filter, Relay


class Link(Relay):
    def __init__(self, ports: list[int], connect_seconds: float = 0) -> None:
        self.connect_seconds = connect_seconds
        # The different messages that have waited since the last `hold`.
        self.caught: set[bytes] = set()
        self.cuts = 0
        self._texts: tuple[bytes, ...] = ()
        self._changed = threading.Condition()
        super().__init__(ports)

    def hold(self, *texts: bytes) -> None:
        """From now on, exactly the messages that contain one of these wait, in both directions."""
        with self._changed:
            self._texts, self.caught = texts, set()
            self._changed.notify_all()

    def cut(self) -> None:
        """The open connections deliver nothing more, not even what waits. New ones work."""
        with self._changed:
            self.cuts += 1
            self.hold()

    def filter_for(self, client_port: int) -> Filter:
        cuts = self.cuts
        time.sleep(self.connect_seconds)

        def wait_while_held(message: bytes, _: bool) -> bytes:
            with self._changed:
                while any(text in message for text in self._texts):
                    self.caught.add(message)
                    self._changed.wait()
            if self.cuts != cuts:
                raise ConnectionAbortedError
            return message

        return wait_while_held
