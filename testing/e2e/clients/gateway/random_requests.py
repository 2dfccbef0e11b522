"""Requests from a seed: ordinary ones, and ones that servers read in different ways."""

from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from random import Random
from urllib.parse import quote

from nginx_site import Directive, walk
from random_sites import AREAS, CLIENTS, LEAVES, NAMES, PREFIXES, Machine

Header = tuple[str, str]

LOGIN = ("Authorization", "Basic YW5uOnNlY3JldA==")
HOSTS = ["www.blog.test", "a.staff.test", "admin1.shop.test", "staff.example", "unknown.test", "_"]
ODD_HOSTS = [None, None, "", ".", "..", ":80", ".blog.test", "staff..test", "STAFF.test", "staff.test.", "staff.test:1", "[::1]", "a~b"]
HEADERS = [
    ("Authorization", "Basic YW5uOndyb25n"),
    *((name, "secret") for name in ["Api-Key", "api_key", "API-KEY", "Api.Key"]),
    *((name, value) for name in ["X-Debug", "X_Debug", "x.debug"] for value in ["on", "0", "yes"]),
    *((name, "bob") for name in ["X-User", "X_User", "X.User", "X~User"]),
    ("User-Agent", "a BOT"),
    ("Referer", "https://other.test/"),
    *(("Cookie", value) for value in ["banned=1", "BANNED=1", "a=1, banned=1", "a=1;banned = 1", "banned=0; banned=1", "unbanned=1"]),
    *(("X-Forwarded-For", value) for value in ["192.0.2.1", "127.0.0.2", "192.0.2.1, 127.0.0.1", "192.0.2.9 192.0.2.1", "unknown", "::1"]),
    *(("X-Real-IP", value) for value in ["192.0.2.1", "127.0.0.2:99"]),
    *(("X-Mock", value) for value in ["404", "503", "/private/a.txt", "/%2570rivate/a.txt", "@down"]),
]
QUERIES = ["debug=1", "DEBUG=1", "x=1&debug=1", "debug=%31", "f=a.txt", "f=private/a.txt", "f=%70rivate/a.txt", "f=/admin/a.txt", "f=../passwords", 'q={"a"}']
# Names that no rule reads, so they only have to arrive as they were written.
SPELLINGS = [("SOAPAction", "list"), ("soapaction", "again"), ("X-API-Version", "2"), ("accept", "*/*"), ("X-Latin", "caf\xe9"), ("X-Long", "x" * 2000)]
FORBIDDEN = [("X-List[0]", "1"), ("Cookie", "a=\x01")]


@dataclass(frozen=True)
class Request:
    client: str
    # The index of its port.
    port: int
    # `None`: HTTP/1.0 without a Host.
    host: str | None
    target: str
    method: str = "GET"
    headers: tuple[Header, ...] = ()
    body_bytes: int = 0
    is_chunked: bool = False

    def encode(self) -> bytes:
        body = bytes(self.body_bytes)
        headers = [*([] if self.host is None else [("Host", self.host)]), *self.headers, ("Connection", "close")]
        if self.is_chunked and self.host is not None and body:
            headers.append(("Transfer-Encoding", "chunked"))
            body = b"%x\r\n%b\r\n0\r\n\r\n" % (len(body), body)
        elif body:
            headers.append(("Content-Length", str(len(body))))
        lines = [f"{self.method} {self.target} HTTP/{'1.0' if self.host is None else '1.1'}", *(f"{name}: {value}" for name, value in headers)]
        return "\r\n".join([*lines, "", ""]).encode("latin-1") + body

    def simpler(self) -> Iterator["Request"]:
        for index in range(len(self.headers)):
            yield replace(self, headers=self.headers[:index] + self.headers[index + 1 :])
        candidates = [replace(self, method="GET", body_bytes=0), replace(self, target=self.target.split("?")[0]), replace(self, client=CLIENTS[0])]
        yield from (candidate for candidate in candidates if candidate != self)


def misspell(rng: Random, path: str) -> str:
    slashes = [index for index, letter in enumerate(path) if letter == "/"]
    slash = rng.choice(slashes)
    before, after = path[:slash], path[slash + 1 :]
    first = f"{ord(after[:1] or 'a'):02x}"
    spellings: list[Callable[[], str]] = [
        lambda: f"{before}/%{first}{after[1:]}",
        lambda: f"{before}/%25{first}{after[1:]}",
        lambda: f"{before}/%25{first}{after[1:]}",
        lambda: f"{before}/%%{ord(first[0]):x}{first[1]}{after[1:]}",
        lambda: f"{before}/{after[:1].upper()}{after[1:]}",
        lambda: before + (rng.choice(["%2F", "%252F", "\\", "%5C", ";x/", "%3Bx/", "%3F/", "%0A/"]) if before else "/") + after,
        lambda: before + rng.choice(["//", "/./", "/x/../", "/%2e/", "/x/%2e%2E/", "/x/%252e%252e/", "/..;/"]) + after,
        lambda: before + rng.choice(["../", "-old/"]) * bool(before) + "/" * (not before) + after,
        lambda: path + rng.choice(["%0A", "%0A", "%0D%0A", "%00", "%", "%20", "%FF", "%3Fdebug=1", "%23", "/", ".", ";x", "+", "&debug=1"]),
        lambda: path.replace("a.txt", rng.choice(["%FF.txt", "%C3%A9.txt", "%0A.txt"])),
    ]
    return rng.choice(spellings)()


def vary_heads(rng: Random, request: Request) -> Request:
    """Adds names in odd cases, now and then something that HTTP forbids, and the seed of the backend's response."""
    headers = rng.sample(SPELLINGS, rng.randint(0, 3)) + [rng.choice(FORBIDDEN)] * (rng.random() < 0.01)
    headers += [("X-Manner", str(rng.randrange(1, 10**6)))] * (rng.random() < 0.7)
    ending = rng.choice(["`", "?q=caf\xe9"]) * (rng.random() < 0.01)
    return replace(request, target=request.target + ending, headers=(*request.headers, *headers))


def generate(rng: Random, machine: Machine, http: list[Directive]) -> Request:
    own = [it.arg(-1) for it in walk(http, "location") if it.arg(-1).startswith("/") and it.arg(-1) != "/ask"]
    start = rng.choice([*own, *own, "", "", *PREFIXES, "/old", "/store", "/staff.test", "/ask"]).rstrip("/")
    area = "" if any(area in start for area in AREAS) else rng.choice(["", *(f"/{area}" for area in AREAS)])
    path = rng.choice([start or "/", f"{start}{area}/", f"{start}{area}/page", *(f"{start}{area}/{quote(leaf)}" for leaf in [*LEAVES, "a.txt", "metrics"])])
    for _ in range(rng.choice([0, 0, 1, 1, 1, 2])):
        path = misspell(rng, path)
    target = path + (f"?{rng.choice(QUERIES)}" if rng.random() < 0.2 else "")
    names = [name.replace("*", "a").lstrip(".") for it in walk(http, "server_name") for name in it.words[1:] if name.endswith("test")]
    host = rng.choice(rng.choice([names or NAMES] * 5 + [NAMES + HOSTS] * 2 + [ODD_HOSTS]))
    if host is not None and rng.random() < 0.02:
        target = f"http://{rng.choice(NAMES)}{target}"
    headers = [LOGIN] * (rng.random() < 0.25) + rng.sample(HEADERS, rng.choice([0, 0, 1, 2, 3]))
    headers += headers[-1:] * (rng.random() < 0.04)
    method = rng.choice(["GET"] * 14 + ["HEAD", "POST", "POST", "PUT", rng.choice(["TRACE", "get", "OPTIONS"])])
    body_bytes = rng.choice([0, 3, 2_000, 150_000]) if method in ["POST", "PUT"] else 0
    listen = rng.choice([it.arg(1) for it in walk(http, "listen")])
    usual = CLIENTS[2] if listen.startswith("[") else rng.choice([CLIENTS[0]] * 4 + [CLIENTS[1]])
    client = usual if rng.random() < 0.9 else rng.choice(CLIENTS[: 2 + machine.has_ipv6])
    return Request(client, machine.ports.index(int(listen.rsplit(":", 1)[-1])), host, target, method, tuple(headers), body_bytes, rng.random() < 0.3)
