# mypy: disallow-untyped-defs
"""`althing assess` names what each system has and Althing lacks, finds a plain one ready, and prints no secret."""

import json
import socket
import subprocess
import sys
import tempfile
import threading
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from servers import (
    OPEN,
    Lines,
    Memcached,
    Redis,
    althing,
    consul,
    encode,
    etcd,
    member,
    memcached,
    program,
    redis,
    wait_until,
    zookeeper,
)
from starter import free_port

SECRET = "s3cret"
EXIT_CODES = {"ready": 0, "failed": 1, "blocked": 3}


def assess(verdict: str, *words: str, names: str = "", says: str = "") -> Any:
    """Checks the verdict, the exit code, that exactly these findings are named, and that the report has a text."""
    done = althing("assess", "--json", *words)
    assert SECRET not in done.stdout + done.stderr and "\x1b" not in done.stdout, done
    report = json.loads(done.stdout)
    assert (report["verdict"], done.returncode) == (verdict, EXIT_CODES[verdict]), done
    found = {it["name"] for it in report["blockers"] + report["warnings"]}
    assert found == set(filter(None, names.split(", "))), found
    assert says in done.stdout and (verdict == "failed" or report["not_seen"] and report["commands"]), done
    print(f"ok   {report['system']}: {verdict}: {names or says or 'a plain one'}", flush=True)
    return report


def meanwhile(act: Callable[[], object], check: Callable[[], object]) -> None:
    is_done = threading.Event()

    def repeat() -> None:
        while not is_done.wait(0.2):
            act()

    thread = threading.Thread(target=repeat)
    thread.start()
    try:
        check()
    finally:
        is_done.set()
        thread.join()


def check_redis() -> None:
    with redis() as server:
        server.pipeline([("set", "a", SECRET), ("hset", "h", "f", SECRET), ("xadd", "s", "*", "f", SECRET)])
        changes = server.info("rdb_changes_since_last_save")
        for _ in range(2):
            assess("ready", server.source)
        assert server.info("rdb_changes_since_last_save") == changes and server.info("total_forks") == "0"
    with redis("--databases", "32") as server, member("redis") as ours:
        server.call("migrate", "127.0.0.1", server.port, "absent", 0, 10)
        server.call("acl", "setuser", "ann", "on", f">{SECRET}", "(+get ~a)")
        server.call("function", "load", "#!lua name=jobs\nredis.register_function('f', function() return table.foreach({}, f) end)")
        imported = ours.must("import", server.source, "--json")
        assert json.loads(imported.stdout)["libraries"] == 1 and imported.stderr.count("warning: ") == 4, imported
        server.pipeline([("set", "fine", bytes(31 << 20)), ("set", bytes(17 << 20), 1), ("select", 20), ("set", "\x1b[2J", SECRET)])
        assess("blocked", server.source, names="MIGRATE, default, selector, table.foreach, 20, name of 17.0 MiB")
        assert althing("assess", server.source).stdout.startswith("blocked: Redis ")
    with redis(name="valkey-server") as server:
        assess("ready", server.source)
        polygon = ("geosearch", "places", "bypolygon", 3, 0, 0, 1, 1, 0, 1)
        meanwhile(
            lambda: server.pipeline([polygon, ("set", "k", SECRET, "ex", 9), ("eval", "return KEYS[1] and gcinfo()", 0)]),
            lambda: assess("blocked", server.source, "--watch=2s", names="GEOSEARCH BYPOLYGON, gcinfo"),
        )


def check_redis_cluster() -> None:
    with ExitStack() as stack:
        buses = [free_port(), free_port()]
        nodes = [stack.enter_context(redis("--cluster-enabled", "yes", "--cluster-port", str(bus))) for bus in buses]
        nodes[0].call("cluster", "addslotsrange", 0, 8191)
        nodes[1].call("cluster", "addslotsrange", 8192, 16383)
        nodes[0].call("cluster", "meet", "127.0.0.1", nodes[1].port, buses[1])
        wait_until(lambda: all("cluster_state:ok" in node.call("cluster", "info") for node in nodes))
        for node in nodes:
            node.pipeline([("config", "resetstat"), *(("set", f"k{number}", "v") for number in range(100))])
        needs = assess("ready", nodes[0].source)["needs"]
        assert (needs["items"], needs["shards"]) == (100, 2), needs
        nodes[1].call("cluster", "countkeysinslot", 1)
        assess("ready", nodes[0].source, names="CLUSTER COUNTKEYSINSLOT")
        with member() as ours:
            ours.must("keyspace", "create", "redis", "--model=redis", "--shards=2")
            assert len(json.loads(ours.run("compare", nodes[0].source, "--json").stdout)["different"]) == 100
            command = [program("althing"), "import", "--follow", "--keyspace=new", nodes[0].source, ours.endpoints]
            with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as follow:
                assert follow.stderr and any(line.startswith("following") for line in follow.stderr)
                follow.kill()
            assert len(ours.etcd.call("GET", "/althing/v1/keyspaces/new")["groups"]) == 2


def check_redis_cluster_with_a_forgotten_primary() -> None:
    with ExitStack() as stack:
        buses = [free_port() for _ in range(3)]
        flags = ("--cluster-enabled", "yes", "--cluster-require-full-coverage", "no", "--cluster-port")
        nodes = [stack.enter_context(redis(*flags, str(bus))) for bus in buses]
        for node, slots in zip(nodes, [(0, 5000), (5001, 10000), (10001, 16383)], strict=True):
            node.call("cluster", "addslotsrange", *slots)
            node.call("cluster", "meet", "127.0.0.1", nodes[0].port, buses[0])
        wait_until(lambda: all("cluster_slots_ok:16384" in node.call("cluster", "info") for node in nodes))
        nodes[0].call("cluster", "forget", nodes[2].call("cluster", "myid"))
        assess("failed", nodes[0].source, says="only 10001 slots")
        with member() as ours:
            ours.must("keyspace", "create", "redis", "--model=redis")
            for command in ("compare", "import"):
                done = ours.run(command, "--keyspace=redis", nodes[0].source)
                assert done.returncode != 0 and "only 10001 slots" in done.stderr, done


def check_hosted_redis() -> None:
    def without(*commands: str) -> list[str]:
        return [word for command in commands for word in ("--rename-command", command, "")]

    with redis("--requirepass", SECRET, *without("CONFIG", "ACL", "MONITOR", "DUMP", "MEMORY")) as server:
        server.pipeline([("auth", SECRET), ("rpush", "queue", *range(1000))])
        url = server.source.replace("//", "//:{}@")
        assess("failed", server.source, says="needs a password")
        assess("failed", url.format(f"x{SECRET}"), says="password is wrong")
        report = assess("ready", url.format(SECRET), "--watch=1s", names="without a fence, password", says="CONFIG GET is disabled")
        assert report["needs"]["data_bytes"] > 1000
    with redis() as server:
        server.pipeline([("set", "mine", 1), ("set", "theirs", bytes(5_000_000)), ("acl", "setuser", "ann", "on", ">a", "~mine", "+@all")])
        report = assess("ready", server.source.replace("//", "//ann:a@"), names="default", says="may not read every key")
        assert report["needs"]["data_bytes"] > 3_000_000
    with redis(*without("INFO", "AUTH")) as server:
        assess("failed", server.source.replace("//", f"//:{SECRET}@"), says="AUTH disabled")
        assert assess("failed", server.source, names="from files", says="which commands")["needs"]
        assess("ready", server.source, "--watch=1s", names="from files", says="INFO is disabled")


def check_connections() -> None:
    for scheme in ("redis", "zookeeper", "consul", "memcached"):
        assess("failed", f"{scheme}://ann:{SECRET}@127.0.0.1:{free_port()}", says="refused")
    assess("failed", f"127.0.0.1:{free_port()}", says="refused")
    with tempfile.TemporaryDirectory() as directory:
        key, certificate, port = f"{directory}/key", f"{directory}/certificate", free_port()
        openssl = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-subj", "/CN=a"]
        openssl += ["-addext", "subjectAltName=IP:127.0.0.1", "-addext", "basicConstraints=CA:FALSE"]
        subprocess.run([*openssl, "-keyout", key, "-out", certificate], check=True, capture_output=True)
        tls = ["--tls-port", str(port), "--tls-cert-file", certificate, "--tls-key-file", key, "--tls-auth-clients", "no"]
        with redis(*tls), member("redis") as ours:
            assess("failed", f"redis://127.0.0.1:{port}", says="rediss://")
            assess("failed", f"rediss://127.0.0.1:{port}", says="TLS failed")
            assess("ready", f"rediss://127.0.0.1:{port}", "--source-cacert", certificate, says="redis=tls://")
            login = ["--source-cacert", certificate, "--source-cert", certificate, "--source-key", key]
            assess("ready", f"rediss://127.0.0.1:{port}", *login, says="trusted-ca-file=")
            assert "with a client certificate, but" in ours.run("import", f"rediss://127.0.0.1:{port}", *login).stderr
            ours.must("import", f"rediss://127.0.0.1:{port}", "--source-cacert", certificate)


def check_etcd() -> None:
    with etcd() as server:
        revision = server.put("a", SECRET)
        assess("ready", server.source)
        assert server.revision() == revision
        meanwhile(
            lambda: (server.put("k" * 40_000, SECRET), server.delete("k" * 40_000)),
            lambda: assess("blocked", server.source, "--watch=2s", names="of a key"),
        )
        server.call("POST", "/v3/auth/user/add", {"name": "root", "password": SECRET})
        server.call("POST", "/v3/auth/user/grant", {"user": "root", "role": "root"})
        server.call("POST", "/v3/auth/enable", {})
        assess("failed", server.source, says="--source-user")
        assess("failed", server.source, f"--source-user=root:x{SECRET}", says="--source-user")
        assess("ready", server.source, f"--source-user=root:{SECRET}")
    with etcd("--enable-v2", "--max-request-bytes=100000000", "--max-txn-ops", "500") as server:
        server.call("PUT", f"/v2/keys/old?value={SECRET}")
        server.put("k" * 40_000, SECRET)
        server.send("POST", "/v3/maintenance/downgrade", {"version": "3.4"})
        names = "v2, of a key, --max-request-bytes, etcdserverpb.Maintenance/Downgrade"
        assess("blocked", server.source, names=names, says="--max-txn-ops 500")


def check_zookeeper() -> None:
    providers = "org.apache.zookeeper.server.auth"
    properties = [f"zookeeper.authProvider.{at}={providers}.{it}AuthenticationProvider" for at, it in enumerate(("Key", "SASL"))]
    with zookeeper(*properties, "jute.maxbuffer=50000000", "zookeeper.4lw.commands.whitelist=srvr,conf") as server:
        server.put_all([("/a", SECRET.encode())])
        server.put_all([("/hidden", b"")], [(31, "digest", f"ann:{SECRET}")])
        assess("ready", server.source, says="/hidden")
        server.put_all([("/key", b"")], [OPEN, (31, "key", "7")])
        server.put_all([("/kafka", b"")], [OPEN, (31, "sasl", "kafka/a@EXAMPLE.COM")])
        server.put_all([("/large", bytes(33 << 20))])
        assess("blocked", server.source, "--watch=1s", names="key, Kerberos, of a node", says="4lw.commands.whitelist")


def check_consul() -> None:
    with consul() as server:
        server.put_all([("a", SECRET.encode())])
        assess("ready", server.source)
        meanwhile(
            lambda: server.call("GET", f"/v1/coordinate/nodes?note={SECRET}"),
            lambda: assess("blocked", server.source, "--watch=2s", names="/v1/coordinate"),
        )
    with consul("limits { kv_max_value_size = 2000000 }", 'recursors = ["127.0.0.1"]') as server:
        server.call("POST", "/v1/query", {"Name": "nearest", "Service": {"Service": "web"}})
        server.call("POST", "/v1/connect/intentions", {"SourceName": "a", "DestinationName": "b", "Action": "deny"})
        server.call("PUT", "/v1/kv/large", bytes(600_000))
        server.call("PUT", "/v1/agent/service/register", {"Name": "web", "Port": 1, "Connect": {"SidecarService": {}}})
        wait_until(lambda: any(it["Type"] == "alias" for it in server.call("GET", "/v1/health/node/app1")))
        server.call("PUT", "/v1/session/create", {"Name": "held"})
        names = "prepared queries, intentions, of a value, connect-proxy, alias, kv_max_value_size, recursors, on a server"
        report = assess("blocked", server.source, names=names, says="consul.node=127.0.0.1:8500")
        assert {it["kind"] for it in report["warnings"] if it["name"] == "on a server"} == {"service", "session"}, report
    with consul(f'acl {{ enabled = true, default_policy = "deny", tokens {{ master = "{SECRET}" }} }}') as server:
        wait_until(lambda: server.call("GET", f"/v1/agent/self?token={SECRET}"))
        assess("failed", server.source.replace("//", f"//:x{SECRET}@"), says="CONSUL_HTTP_TOKEN")
        assess("ready", server.source.replace("//", f"//:{SECRET}@"), names="acl")


def check_memcached() -> None:
    always = "client-side replication"
    for flags in ((), ("-B", "binary")):
        with memcached(*flags) as server:
            assess("ready", server.source, names=always)
    with memcached("-U", str(free_port()), "-I", "32m", "-M") as server:
        assess("blocked", server.source, names=f"UDP, max-item-size, disable-evictions, {always}")
    with memcached("-o", "ext_path=./store:64M") as server:
        assess("blocked", server.source, names=f"extstore, {always}")
    with tempfile.TemporaryDirectory() as directory:
        Path(directory, "users").write_text(f"ann:{SECRET}\n")
        with memcached("-Y", f"{directory}/users", "-I", "2m") as server:
            assess("failed", server.source, says="needs a user")
            assess("failed", server.source.replace("//", f"//ann:x{SECRET}@"), says="password is wrong")
            assess("ready", server.source.replace("//", f"//ann:{SECRET}@"), names=always, says="item-bytes=2097152")


def check_lists() -> None:
    """Althing really lacks what the assessment says it does, where no table of the server tells."""
    with member("redis", "memcached", "zookeeper") as ours:
        client = Redis(ours.ports["redis"])
        assert all(client.call("acl", it).startswith("ERR") for it in ("load", "log", "save"))
        assert ours.etcd.send("GET", "/v2/keys/")[0] == 404
        assert ours.etcd.send("POST", "/v3/maintenance/downgrade", {"version": "3.4"})[0] != 200
        assert ours.etcd.send("POST", "/v3/kv/put", {"key": encode("k" * 40_000)})[0] != 200
        cache = Memcached(ours.ports["memcached"])
        assert all(cache.call(it) == "ERROR" for it in ("watch", "extstore recache_rate 1", "stats proxy"))
        assert cache.call("cache_memlimit 8") == "OK"
        cache.put_all([(f"k{number}", bytes(100_000)) for number in range(120)])
        assert cache.call("flush_all") == "OK"
        with socket.socket(type=socket.SOCK_DGRAM) as unused:
            unused.bind(("127.0.0.1", cache.port))
        words = Lines(ours.ports["zookeeper"])
        words.socket.sendall(b"mntr")
        assert b"zk_local_sessions" not in words.input.read().replace(b"zk_local_sessions\t0", b"")
    print("ok   Althing refuses what the assessment's own lists say")


CHECKS = {name.removeprefix("check_"): check for name, check in globals().items() if name.startswith("check_")}

if __name__ == "__main__":
    for name in sys.argv[1:] or CHECKS:
        CHECKS[name]()
