# mypy: disallow-untyped-defs
"""What the only writer of a counter was told."""

from collections.abc import Callable
from dataclasses import dataclass


class WrongAnswer(Exception):
    """No fault excuses this error."""


def expect(found: object, wanted: object) -> None:
    if found != wanted:
        raise WrongAnswer(f"got {found!r:.200} instead of {wanted!r:.200}")


@dataclass
class Tally:
    attempts: int = 0
    confirmed: int = 0

    def increment(self, send: Callable[[], int]) -> None:
        """`send` returns the new value. If it raises, its increment may still take effect at any later time."""
        self.attempts += 1
        value = send()
        self.confirmed += 1
        self.observe(value)

    def observe(self, value: int) -> None:
        least, self.confirmed = self.confirmed, value
        if not least <= value <= self.attempts:
            raise WrongAnswer(f"a counter is {value}, but must be from {least} to {self.attempts}")
