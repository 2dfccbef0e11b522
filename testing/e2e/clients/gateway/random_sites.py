"""Small nginx configurations from a seed, over a few names, so that locations, rewrites and guards often meet."""

from dataclasses import dataclass, field
from pathlib import Path
from random import Random

from nginx_site import TOKEN, Directive, parse, walk

PREFIXES = ["/app", "/files"]
AREAS = ["admin", "private", "pub"]
LEAVES = ["a.txt", "b c.txt", "%61.txt", "index.html", "page.html", "metrics"]
NAMES = ["blog.test", "staff.test", "shop.test"]
# The importer refuses these.
ODD_NAMES = [r"~^admin\d*\.shop\.test$", "staff.*", r"~^(?!blog)\w+\.test$"]
# Where requests come from.
CLIENTS = ["127.0.0.1", "127.0.0.2", "::1"]
PASSWORDS = "ann:{PLAIN}secret\n"

ADDRESS_GUARDS = [
    "deny all;",
    "deny 127.0.0.0/8;",
    "deny 127.0.0.2;",
    "deny ::1;",
    "deny ::ffff:127.0.0.2;",
    "allow 127.0.0.2; deny all;",
    "allow 192.0.2.0/24; deny all;",
    "deny 192.0.2.1; allow all;",
]
LOGIN_GUARDS = ["auth_basic staff; auth_basic_user_file WWW/passwords;", "auth_request /ask;"]
RULE_GUARDS = [
    "if ($http_api_key != secret) { return 403; }",
    "if ($http_x_debug) { return 403; }",
    "if ($http_user_agent ~* bot) { return 444; }",
    "if ($cookie_banned) { return 403; }",
    "if ($arg_debug = 1) { return 403; }",
    "if ($request_method !~ ^(GET|HEAD)$) { return 405; }",
    r"if ($uri ~ /metrics$) { return 403; }",
    "if ($request_uri ~* private) { return 404; }",
    "if ($host = staff.test) { return 403; }",
    "if ($remote_addr = 127.0.0.2) { return 403; }",
    "if ($by_header) { return 403; }",
    "if (-f $document_root/pub/a.txt) { return 503; }",
    "if (-f WWW/maintenance) { return 503; }",
    "if (!-e $request_filename) { return 410; }",
    "if (-d $request_filename) { return 403; }",
]
# The importer refuses these, and only the first few may guard anything.
REFUSED = [
    "satisfy any; allow 127.0.0.2; deny all;",
    "allow 127.0.0.2; deny 127.0.0.0/8;",
    "if ($binary_remote_addr) { return 403; }",
    "valid_referers none; if ($invalid_referer) { return 403; }",
    r"location ~ (?<=/)a\.txt$ { deny all; }",
    "autoindex on;",
    "sub_filter a b;",
]
MAPS = [
    "map $http_x_debug $by_header { default 0; on 1; ~^y 1; }",
    'map $http_api_key $by_header { default 1; secret ""; ~^$ 0; }',
    "map $cookie_banned $by_header { ~. 1; }",
    "map $uri $by_header { default 0; ~/admin/ 1; /metrics 1; }",
    "map $arg_debug $by_header { default 0; 1 1; }",
]


@dataclass(frozen=True)
class Machine:
    """Where a configuration's files, backends and ports are."""

    www: Path
    app: str
    auth: str
    ports: tuple[int, int]
    has_ipv6: bool


def create_files(www: Path) -> None:
    """Each file holds its own name."""
    for root in ["", "store", "sites/blog.test", "sites/staff.test", *(prefix[1:] for prefix in PREFIXES)]:
        for area in ["", *AREAS]:
            (www / root / area).mkdir(parents=True, exist_ok=True)
            for leaf in LEAVES:
                if leaf != "index.html" or area != "admin":
                    (www / root / area / leaf).write_text(f"file {Path(root, area, leaf)}")
    (www / "passwords").write_text(PASSWORDS)


@dataclass
class Writer:
    rng: Random
    machine: Machine
    may_be_refused: bool
    is_dual_stack: bool
    used_ports: set[int] = field(default_factory=set)

    def maybe(self, share: float, *choices: str) -> str:
        return self.rng.choice(choices) if self.rng.random() < share else ""

    def guard(self) -> str:
        if self.may_be_refused and self.rng.random() < 0.15:
            return self.rng.choice(REFUSED)
        return self.rng.choice(self.rng.choice([ADDRESS_GUARDS, LOGIN_GUARDS, RULE_GUARDS]))

    def proxy(self, uri: str = "") -> str:
        headers = ["proxy_set_header Host $host;", 'proxy_set_header X-User "";', "proxy_set_header X-User $remote_user;", "proxy_set_header X-Real-IP $remote_addr;"]
        intercept = self.maybe(0.15, "proxy_intercept_errors on;")
        return f"proxy_pass http://{self.machine.app}{uri}; {self.maybe(0.6, *headers)} {intercept}"

    def rewrite(self, prefix: str) -> str:
        to, flag = self.rng.choice(["", "/store", "/app", "/files"]), self.rng.choice(["break", "break", "break", "last", "", "redirect"])
        return self.rng.choice(
            [
                f"rewrite ^{prefix}/(.*)$ {to}/$1 {flag};",
                f"rewrite ^{prefix}/(?<tail>.*)$ {to}/$tail {flag};",
                f"rewrite ^{prefix}/(?<tail>.*)$ {to}/$tail {flag};",
                f"set $whole $uri; rewrite ^ /store$whole {flag};",
                f"rewrite ^{prefix}/ {to}/$arg_f {flag};",
                f"rewrite ^{prefix}/([a-z]+)/(.*) {to}/$2?area=$1 {flag};",
                f"rewrite ^{prefix}/pub/ /%61.txt? {flag};",
            ]
        )

    def content(self, prefix: str | None) -> str:
        """`prefix` is that of a prefix location, with or without its final slash."""
        fallback = self.rng.choice(["=404", "@app", "@app", "/index.html", "/pub/page.html?from=$uri", "/store$uri"])
        choices = [
            "",
            "root WWW/store;",
            self.proxy(),
            self.proxy(),
            f"try_files $uri {self.maybe(0.5, '$uri/', '$uri.html', '/store$uri')} {fallback};",
            f"if (!-f $request_filename) {{ proxy_pass http://{self.machine.app}; }}",
            "if (-f $request_filename) { break; } return 404;",
            'return 200 "text $uri $arg_f";',
            "return 302 /pub$request_uri;",
        ]
        if prefix is not None:
            slash = "/" * prefix.endswith("/")
            rewrite = self.rewrite(prefix.rstrip("/"))
            choices += [f"alias WWW/store{slash};", self.proxy(f"/v1{slash}"), rewrite, rewrite, rewrite + self.proxy(), rewrite + self.proxy()]
        return self.rng.choice(choices)

    def extras(self) -> str:
        pages = ["404 /pub/page.html", "403 /private/page.html", "404 = @app", "401 403 =302 https://login.test/", "404 405 =200 /index.html", "503 @down"]
        return " ".join(
            [
                self.maybe(0.2, *(f"error_page {page};" for page in pages)),
                self.maybe(0.15, "client_max_body_size 1k;", "client_max_body_size 200k;"),
                self.maybe(0.1, "add_header X-Mark $by_header always;", "add_header X-Mark $host;", "add_header X-Mark $request_method;"),
            ]
        )

    def location(self, head: str, prefix: str | None, guard_share: float) -> str:
        guard = self.guard() if self.rng.random() < guard_share else self.maybe(0.1, "internal;", "limit_except GET { deny all; }", "auth_basic off;")
        return f"location {head} {{ {guard} {self.extras()} {self.content(prefix)} }}"

    def locations(self) -> str:
        found = [self.location("/", "/", 0.1)] * (self.rng.random() < 0.6)
        for prefix in self.rng.sample([*PREFIXES, ""], self.rng.randint(1, 3)):
            if prefix:
                path = prefix + self.maybe(0.8, "/")
                found.append(self.location(f"{self.maybe(0.15, '^~')} {path}", path, 0.15))
            for area in self.rng.sample(AREAS[:2], self.rng.randint(0, 2)):
                path = f"{prefix}/{area}{self.maybe(0.8, '/')}"
                inner = self.location(f"{self.maybe(0.2, '^~')} {path}", path, 0.9)
                is_nested = prefix and found[-1].split("{")[0].split()[-1].rstrip("/") == prefix and self.rng.random() < 0.2
                if is_nested:
                    found[-1] = f"{found[-1].removesuffix('}')} {inner} }}"
                else:
                    found.append(inner)
        heads = [r"~ ^/metrics$", r"~ /metrics$", r"~* \.TXT$", r"~ ^/(admin|private)/", r"~ ^/[a-z]+/.\.txt$", "= /metrics", "= /app/a.txt", "= /index.html"]
        found += [self.location(head, None, 0.8) for head in self.rng.sample(heads, self.rng.randint(0, 2))]
        if self.rng.random() < 0.1:
            found.append(f"location ~ ^/files/(.*)$ {{ {self.guard()} alias WWW/store/$1; }}")
        ask = f'internal; proxy_pass http://{self.machine.auth}; proxy_pass_request_body off; proxy_set_header Content-Length "";'
        found.append(f"location = /ask {{ {ask} }} location @down {{ rewrite ^ /page.html break; }}")
        return " ".join([*found, f"location @app {{ {self.maybe(0.2, *ADDRESS_GUARDS, 'client_max_body_size 1k;')} {self.proxy()} }}"])

    def listens(self, port: int, is_default: bool) -> str:
        forms = [[f"{port}"]] * 3 + [[f"{port}", f"[::]:{port}"]] * 2 * self.machine.has_ipv6 + [[f"[::]:{port}"]] * self.machine.has_ipv6
        if self.is_dual_stack:
            # nginx takes the option only once for a port.
            forms = [[f"[::]:{port}{' ipv6only=off' * (port not in self.used_ports)}"]]
        self.used_ports.add(port)
        addresses = self.rng.choice(forms + [[f"127.0.0.1:{port}"]] * self.may_be_refused)
        return " ".join(f"listen {address}{' default_server' * is_default};" for address in addresses)

    def server(self, name: str, is_default: bool) -> str:
        names = [name, name, f"{name} www.{name}", f"*.{name}", f".{name}", f'{name} ""', "_", ""]
        chosen = self.rng.choice(ODD_NAMES if self.may_be_refused and self.rng.random() < 0.5 else names)
        real_ip = f"set_real_ip_from 127.0.0.1; {self.maybe(0.7, 'real_ip_header X-Forwarded-For;')} {self.maybe(0.5, 'real_ip_recursive on;')}"
        parts = [
            self.listens(self.machine.ports[self.rng.random() < 0.15], is_default),
            f"server_name {chosen};" * bool(chosen),
            "root WWW/sites/$host;" if self.rng.random() < 0.2 else "root WWW;",
            self.maybe(0.25, real_ip),
            self.guard() if self.rng.random() < 0.35 else "",
            self.maybe(0.1, self.rewrite("/old"), "rewrite ^/pub/(.*) /private/$1;"),
            self.extras(),
            self.locations(),
        ]
        return f"server {{ {' '.join(parts)} }}"


def generate(rng: Random, machine: Machine) -> list[Directive]:
    """The inside of an `http` block. nginx may refuse it."""
    writer = Writer(rng, machine, may_be_refused=rng.random() < 0.3, is_dual_stack=machine.has_ipv6 and rng.random() < 0.05)
    names = rng.sample(NAMES, rng.randint(1, 3))
    default = rng.choice([*names, None])
    shared = [rng.choice(MAPS), writer.maybe(0.4, "underscores_in_headers on;"), writer.maybe(0.05, *ADDRESS_GUARDS)]
    text = " ".join([*shared, *(writer.server(name, name == default) for name in names)])
    return parse(iter(TOKEN.findall(text.replace("WWW", str(machine.www)))))


def keep_connections(rng: Random, machine: Machine, http: list[Directive]) -> None:
    """Makes most locations reach the application over kept connections, and adds headers with unusual names to them."""
    extras = 'proxy_http_version 1.1; proxy_set_header Connection ""; proxy_set_header x-API-version 3; add_header X-XSS-Protection 0;'
    for block in [location.block or [] for location in walk(http, "location")]:
        for directive in [it for it in block if it.words[0] == "proxy_pass" and machine.app in it.arg(1) and rng.random() < 0.7]:
            directive.words[1] = directive.words[1].replace(machine.app, "kept")
            block += parse(iter(TOKEN.findall(extras)))
    http += parse(iter(TOKEN.findall(f"upstream kept {{ server {machine.app} max_fails=0; keepalive 4; }}")))
