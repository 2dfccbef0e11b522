# mypy: disallow-untyped-defs
"""A backend's responses from a seed: tidy ones, sloppy ones that nginx passes on, and broken ones that it refuses."""

from dataclasses import dataclass
from random import Random

BODY = "app"
STATUS_LINES = ["HTTP/1.1 {} Fine"] * 4 + ["HTTP/1.1  {} Fine", "HTTP/1.1 {}  Fine", "HTTP/1.1 {}", "HTTP/1.1 {} ", "HTTP/1.1 {} Tr\xe8s bien"]
LINES = [
    *["X-SessionID: 1", "x-sessionid: 2", "X-LOUD: 1", "x_under: 1", "X.Dot: 1", "set-cookie: a=1", "Set-Cookie: b=2", "content-TYPE: text/x-app"],
    *["x-mark: own", "cache-control: no-store", "X-Tight:1", "X-Loose:   1  ", "X-Empty:", "X-Latin: caf\xe9", "X-Tab: a\tb", f"X-Long: {'x' * 2000}"],
    *["X-Bare", "X-List[0]: 1", "X-Caf\xe9: 1", "Set-Cookie: c=a\x01b", "X-Del: a\x7fb"],
]
BROKEN_LINES = ["X-Space : 1", "no header at all", "X-Folded: a\r\n b", ": 1", "X-Nul: a\0b", "X-Cr: a\rb"]


@dataclass(frozen=True)
class Response:
    # Each is written by itself.
    parts: list[bytes]
    closes: bool


def generate(seed: int, status: str, lines: list[str], is_head: bool, may_keep: bool) -> Response:
    """Seed 0 is tidy. `may_keep` says that the request allows chunks, and another request after it. The content does not depend on it."""
    rng = Random(seed)
    first, end, framing = STATUS_LINES[0], "\r\n", "length"
    if seed:
        first, end = rng.choice(STATUS_LINES), rng.choice(["\r\n"] * 4 + ["\n"])
        framing = rng.choice(["length", "length", "chunks", "close", "surplus"])
        lines = lines + rng.sample(LINES, rng.randint(0, 5)) + [rng.choice(BROKEN_LINES)] * (rng.random() < 0.1)
    closes = framing == "close" or not may_keep
    length, body = [rng.choice(["Content-Length: 3", "content-length:3", "CONTENT-LENGTH: 003 "])], BODY
    if framing == "chunks" and may_keep:
        length, body = ["transfer-encoding: Chunked"], f"03;a=b\r\n{BODY}\r\n0\r\n\r\n"
    elif framing in ["chunks", "close"]:
        length = []
    head = end.join([first.format(status), *lines, *length, *["Connection: close"] * closes, "", ""])
    # The next request on this connection must not take a surplus for its response.
    surplus = rng.choice(["\r\n", BODY, "HTTP/1.1 200 -\r\nContent-Length: 5\r\n\r\nstale"]) * (framing == "surplus")
    whole = (head + body * (not is_head) + surplus).encode("latin-1")
    cut = rng.choice([0, rng.randrange(len(head))])
    return Response([whole[:cut], whole[cut:]], closes)
