# mypy: disallow-untyped-defs
"""The plan that `althing assess` prints is the one that is applied, and a protected source does not become an open port."""

import json
import os
import re
import shlex
import signal
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import starter
from compare import under_writes
from resp import Refusal
from servers import (
    Member,
    Memcached,
    Redis,
    althing,
    consul,
    etcd,
    member,
    memcached,
    program,
    redis,
    running,
    wait_until,
    zookeeper,
)
from starter import free_port

SECRET = "s3cret"
USERS = {
    "shop": "on ~shop:* &news.* +@all -@dangerous",
    "reader": "on >second %R~*:public +@read +client|list",
    "former": "off ~* +@all",
}
LIBRARY = "#!lua name=queue\nredis.register_function('one', function() return 1 end)"
ATTEMPTS = [
    *map(str.split, ("get shop:1", "set shop:1 x", "get a:public", "set a:public x", "publish news.today x", "publish shop:1 x")),
    *map(str.split, ("client list", "config set slowlog-max-len 7", "script flush", "acl list")),
    ["function", "load", "replace", LIBRARY],
]


def assess(*words: str) -> Any:
    done = althing("assess", "--json", *words)
    assert done.returncode == 0 and SECRET not in done.stdout, done
    return json.loads(done.stdout)


def with_login(source: str, user: str = "") -> str:
    return source.replace("//", f"//{user}:{SECRET}@")


def logged_in(port: int, *login: str) -> Redis:
    client = Redis(port)
    assert client.call("auth", *login) == "OK"
    return client


def refusals(port: int, user: str, password: str) -> list[str]:
    replies = Redis(port).pipeline([("auth", user, password), *ATTEMPTS])
    return [it.split()[0] if isinstance(it, Refusal) else "" for it in replies]


@contextmanager
def planned_member(report: Any) -> Iterator[tuple[Member, int]]:
    """A member with the report's flags, and the free loopback port that replaces the planned one."""
    port = free_port()
    flags = re.sub(r"gossip=\S+", f"gossip=127.0.0.1:{free_port()}", " ".join(report["member_flags"]))
    flags = re.sub(r"0\.0\.0\.0:\d+", f"127.0.0.1:{port}", flags)
    with tempfile.NamedTemporaryFile("w") as key:
        print("A" * 43 + "=", file=key, flush=True)
        words = shlex.split(flags.replace("GOSSIP_KEY_FILE", key.name))
        with starter.Member.cluster(program("althing-server"), flags=words) as (server,):
            ours = Member(server)
            wait_until(lambda: ours.etcd.send("GET", "/readyz")[0] == 200)
            yield ours, port


def run_commands(report: Any, ours: Member, **placeholders: str) -> str:
    """Runs the report's commands in a shell, and returns their output."""
    script = re.sub(r"(user add \w+)", r"\1:PASSWORD", "\n".join(report["commands"])).replace(" --follow", "")
    for name, value in {"PASSWORD": SECRET, "USER": "ann", **placeholders}.items():
        script = re.sub(rf"\b{name}\b", value, script)
    script = f'althing() {{ "$ALTHING" "$@" {ours.endpoints}; }}\n{script}'
    environment = {**os.environ, "CONSUL_HTTP_TOKEN": SECRET}
    done = subprocess.run(["bash", "-ec", script], env=environment, capture_output=True, text=True, check=False, timeout=300)
    assert done.returncode == 0, done
    return done.stdout


def check_users() -> None:
    """The member's port has no options."""
    with redis() as source, member("redis") as ours:
        source.pipeline([("acl", "setuser", name, f">{SECRET}", *rules.split()) for name, rules in USERS.items()])
        source.pipeline([("set", "private", 1), ("config", "set", "requirepass", SECRET, "maxmemory", "6gb", "timeout", 900)])
        port, url = ours.ports["redis"], with_login(source.source)
        assert "authentication is off" in ours.run("import", url).stderr and Redis(port).call("dbsize") == 0
        ours.enable_authentication()
        printed = althing("assess", url).stdout.split("\nPlan\n")[1].split("\n\n")[0]
        said = ours.must("import", url).stderr
        assert re.findall("plan: (.*)", said) == [it.strip() for it in printed.splitlines()] and SECRET not in said, said
        assert Redis(port).call("get", "private").startswith("NOAUTH")
        for login in [(name, password) for name in (*USERS, "default") for password in (SECRET, "second")]:
            assert refusals(port, *login) == refusals(source.port, *login), login
        copy = logged_in(port, SECRET)
        assert [copy.call("config", "get", it)[1] for it in ("maxmemory", "timeout")] == [str(6 << 30), "900"]
        assert f"quota-bytes: {6 << 30}" in ours.must("keyspace", "show", "redis").stdout

        copy.pipeline([("flushall",), ("function", "flush"), ("config", "set", "timeout", 800), ("acl", "setuser", "default", ">new")])
        kept = re.findall("kept the (.*),", ours.must("import", url).stderr)
        assert kept == ["keyspace's timeout=800", "user or role default@redis"], kept
        assert logged_in(port, "new").call("acl", "dryrun", "default", "psync", "?", -1) == "OK"


def check_hidden_users() -> None:
    with redis("--requirepass", SECRET, "--rename-command", "ACL", "") as source, member("redis") as ours:
        ours.must("import", with_login(source.source), "--skip-plan")
        assert Redis(ours.ports["redis"]).call("dbsize") == 0
        ours.enable_authentication()
        assert "made without users" in ours.must("import", with_login(source.source)).stderr
        assert Redis(ours.ports["redis"]).call("dbsize").startswith("NOAUTH")
        assert logged_in(ours.ports["redis"], SECRET).call("dbsize") == 0
    with redis() as source, member("redis") as ours:
        source.call("acl", "setuser", "copy", "on", f">{SECRET}", "+info", "+sync", "+psync", "+replconf")
        source.call("config", "set", "requirepass", "other")
        ours.enable_authentication()
        assert "no user with a password" in ours.must("import", with_login(source.source, "copy")).stderr
        assert Redis(ours.ports["redis"]).call("dbsize").startswith("NOAUTH")


def check_concurrent_roles() -> None:
    with redis() as source, member("redis") as ours:
        source.pipeline([("acl", "setuser", f"user{number}") for number in range(100)])
        under_writes(
            lambda number: ours.etcd.call("POST", "/v3/auth/role/add", {"name": f"role{number}"}),
            0.01,
            lambda: ours.must("import", source.source),
        )
        assert ours.must("user", "list").stdout.count("@redis") >= 100


def check_restores() -> None:
    """Neither a backup from before the import, nor a restore into a keyspace that a member has created, opens the port."""
    with redis("--requirepass", SECRET) as source, member("redis") as ours, tempfile.TemporaryDirectory() as directory:
        source.pipeline([("auth", SECRET), ("set", "private", 1)])
        ours.must("snapshot", "save", "--all", f"{directory}/before")
        ours.enable_authentication()
        ours.must("import", with_login(source.source))
        ours.must("snapshot", "save", "--all", f"{directory}/after")
        for flags in ((), ("--keyspace=redis",)):
            with member("redis") as other:
                if flags:
                    other.enable_authentication()
                other.must("snapshot", "restore", f"{directory}/after", *flags)
                assert Redis(other.ports["redis"]).call("get", "private").startswith("NOAUTH")
        replace = [program("althing"), "snapshot", "restore", "before", "--keyspace=redis", "--replace", ours.endpoints, *ours.login]
        subprocess.run(replace, cwd=directory, check=True)
        assert "auth: required" in ours.must("keyspace", "show", "redis").stdout


def check_full_cache() -> None:
    """Valkey stores small keys in less memory than a keyspace does."""
    limit = 8 << 20
    with redis("--maxmemory", str(limit), "--maxmemory-policy", "allkeys-lru", name="valkey-server") as source:
        while source.info("evicted_keys") == "0":
            source.pipeline([("set", os.urandom(6).hex(), 1) for _ in range(10_000)])
        with planned_member({"member_flags": ["--listen cache=0.0.0.0:6379"]}) as (ours, port):
            keys = json.loads(ours.must("import", "--keyspace=cache", "--json", source.source).stdout)["keys"]
            copy = Redis(port)
            assert copy.pipeline([("set", "next", 1), ("dbsize",)]) == ["OK", keys + 1]
            used, planned = (int(copy.info(it)) for it in ("used_memory", "maxmemory"))
            assert limit < used < planned < 1.5 * used and copy.info("maxmemory_policy") == "allkeys-lru", (used, planned)


def check_late_changes() -> None:
    with redis() as source, member() as ours:
        command = [program("althing"), "import", "--follow", source.source, ours.endpoints]
        with subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True) as follow:
            assert follow.stderr and any(line.startswith("following") for line in follow.stderr)
            source.pipeline([("acl", "setuser", "late"), ("config", "set", "timeout", 900)])
            follow.send_signal(signal.SIGINT)
            said = follow.stderr.read()
        assert re.findall("warning: (.*) changed at the source", said) == ["setting timeout", "user late"], said


def check_sentinels() -> None:
    with redis() as source:
        port = free_port()
        files = {"sentinel.conf": f"bind 127.0.0.1\nport {port}\nsentinel monitor shop 127.0.0.1 {source.port} 1\n"}
        with running([program("redis-server"), "./sentinel.conf", "--sentinel"], files):
            wait_until(lambda: source.call("pubsub", "channels"))
            report = assess(source.source)
            (warning,) = report["warnings"]
            assert warning["name"] == "shop" and f"127.0.0.1:{port}" in warning["detail"], warning
            assert report["member_flags"] == ["--listen shop=tcp://127.0.0.1:6379"] and "--keyspace shop" in report["commands"][0], report
            assert [it["kind"] for it in assess(source.source, "--keyspace=other")["warnings"]] == ["sentinel", "keyspace"]


def check_etcd() -> None:
    """Users come along into a named keyspace, and get nothing else. No name that the cluster has is merged."""
    with etcd() as source:
        source.put("private", "1")
        etcdctl = [program("etcdctl"), f"--endpoints=127.0.0.1:{source.port}"]
        people = [f"user add root:{SECRET}", "user grant-role root root", f"user add ann:{SECRET}", "role add app", "user grant-role ann app"]
        for line in (*people, "role grant-permission app read private", "auth enable"):
            subprocess.run([*etcdctl, *line.split()], check=True, capture_output=True)
        words = [source.source, f"--source-user=root:{SECRET}", "--keyspace=events"]
        report = assess(*words)
        with planned_member(report) as (ours, _):
            assert "with a login, but" in ours.run("import", *words).stderr
            ours.must("put", "private", "ours")
            for line in ("role add app", "role grant-permission app read private", "user add bob:his", "user grant-role bob app"):
                ours.must(*line.split())
            run_commands(report, ours)
            for user, keyspace, may_read in [
                (f"ann:{SECRET}", "events", True),
                (f"root@events:{SECRET}", "events", True),
                (f"ann:{SECRET}", "default", False),
                (f"root@events:{SECRET}", "default", False),
                ("bob:his", "default", True),
            ]:
                assert (ours.run("get", "private", f"--keyspace={keyspace}", f"--user={user}").returncode == 0) == may_read, (user, keyspace)
            assert ours.run("get", "private", "--keyspace=events").returncode != 0

            ours.login = [f"--user=root:{SECRET}"]
            assert "--keyspace NAME" in ours.run("import", *words[:2]).stderr
            ours.must("keyspace", "create", "again")
            assert "same names as the source's: ann;" in ours.run("import", *words[:2], "--keyspace=again").stderr
            assert "left out the source's users ann," in ours.must("import", *words[:2], "--keyspace=again", "--skip-plan").stderr
            assert ours.run("auth", "check", "ann", "read", "private", "--keyspace=again").returncode == 1


def check_passwords_are_not_shown() -> None:
    with redis("--requirepass", SECRET) as source, member("redis") as ours:
        url = with_login(source.source)
        for words, variables in [([url], {}), ([source.source, "--source-user", f":{SECRET}"], {}), ([source.source], {"ALTHING_SOURCE_USER": f":{SECRET}"})]:
            command = [program("althing"), "import", "--follow", "--skip-plan", *words, ours.endpoints]
            with subprocess.Popen(command, stderr=subprocess.PIPE, text=True, env={**os.environ, **variables}) as follow:
                is_following = follow.stderr and any(line.startswith("following") for line in follow.stderr)
                shown = Path(f"/proc/{follow.pid}/cmdline").read_text()
                follow.kill()
            assert is_following and "--follow" in shown and SECRET not in shown, shown
        for words in (
            ["import", url.replace("redis", "reddis")],
            ["import", url.replace("redis", "http")],
            ["import", url, url],
            ["import", url, "--log-dir=."],
            ["assess", url, url],
            ["fallback", "status", url],
            ["snapshot", "restore", url.replace("redis", "zookeeper")],
        ):
            done = ours.run(*words)
            assert done.returncode != 0 and SECRET not in done.stdout + done.stderr, done


def check_consul() -> None:
    with consul(f'acl {{ enabled = true, default_policy = "deny", tokens {{ master = "{SECRET}" }} }}') as source:
        wait_until(lambda: source.call("PUT", f"/v1/kv/private?token={SECRET}", b"1"))
        report = assess(with_login(source.source))
        with planned_member(report) as (ours, _):
            assert "with a login, but" in ours.run("import", with_login(source.source)).stderr
            assert "keys 1," in run_commands(report, ours)
            assert ours.consul.send("GET", "/v1/kv/private")[0] in (401, 403)


def check_zookeeper() -> None:
    with zookeeper("zookeeper.enforce.auth.enabled=true", "zookeeper.enforce.auth.schemes=digest") as source:
        report = assess(with_login(source.source, "ann"))
        with planned_member(report) as (ours, port):
            wait_until(lambda: "ready" in ours.run("keyspace", "show", "zookeeper").stdout)
            run_commands(report, ours, DATA_DIR=str(source.directory))
            assert althing("assess", f"zookeeper://127.0.0.1:{port}").returncode == 1
            assess(with_login(f"zookeeper://127.0.0.1:{port}", "ann"))


def check_memcached() -> None:
    with tempfile.TemporaryDirectory() as directory:
        Path(directory, "users").write_text(f"ann:{SECRET}\n")
        with memcached("-Y", f"{directory}/users") as source:
            report = assess(with_login(source.source, "ann"))
    with planned_member(report) as (ours, port):
        wait_until(lambda: "ready" in ours.run("keyspace", "show", "memcached").stdout)
        assert "ERROR" in Memcached(port).call("get a")
        assert run_commands(report, ours, **{"MEMBER 11211": f"127.0.0.1 {port}"}).split()[-2:] == ["STORED", "OK"]
        client, login = Memcached(port), f"ann {SECRET}"
        assert [client.call(f"set login 0 0 {len(login)}\r\n{login}"), client.call("get a")] == ["STORED", "END"]


CHECKS = {name.removeprefix("check_"): check for name, check in globals().items() if name.startswith("check_")}

if __name__ == "__main__":
    for name in sys.argv[1:] or CHECKS:
        CHECKS[name]()
        print(f"ok   the plan: {name}", flush=True)
