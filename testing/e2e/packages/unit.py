"""Installs the Debian package on a machine with the real systemd, and checks that the unit's sandbox lets a member do its work.

Usage: unit.py PATH/TO/althing.deb, as root.
"""

import argparse
import contextlib
import os
import re
import shutil
import signal
import socket
import socketserver
import struct
import subprocess
import sys
import textwrap
import threading
import urllib.request
from pathlib import Path

import machine
import resp
from machine import check, eventually, run

UNIT = Path("/usr/lib/systemd/system/althing.service")
DROP_INS = Path("/etc/systemd/system/althing.service.d")
ENVIRONMENT = Path("/etc/default/althing")
LOG = Path("/run/althing.log")
EXPOSURE_MAX = 3
CAP_NET_BIND_SERVICE = 1 << 10

# Each path is one that ProtectSystem, ProtectHome, PrivateTmp or RemoveIPC would hide, make read-only or delete.
DATA = Path("/home/store")
ARCHIVE = Path("/usr/local/var/archive")
KEYS = Path("/home/keys")
FILES = Path("/home/www")
ACCESS_LOG = Path("/dev/shm/althing/access.log")
SOCKET = Path("/tmp/althing.sock")

CONFIGURATION = f"""
name: one
data-dir: {DATA}/data
listen-client-urls: http://127.0.0.1:2379,unix://{SOCKET}
advertise-client-urls: http://127.0.0.1:2379
listen-peer-urls: http://127.0.0.1:2380
initial-advertise-peer-urls: http://localhost:2380
listen:
  - redis=127.0.0.1:6379
  - memcached=127.0.0.1:11211
  - zookeeper=127.0.0.1:2181
  - gateway=127.0.0.1:80
  - dns=127.0.0.2:53
  - gossip=127.0.0.1:8301
  - default=tls://127.0.0.1:443?cert-file={KEYS}/tls.crt&key-file={KEYS}/tls.key
encryption-key-file: {KEYS}/data.key
backup-to: {ARCHIVE}
backup-continuous: true
allow-outbound: 127.0.0.0/8,::1
gateway-allow-paths: {FILES}
gateway-access-log: {ACCESS_LOG}
"""


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("deb", type=Path)
    deb = parser.parse_args().deb.resolve()
    if not machine.is_inside():
        return machine.run_again_inside(["/lib/systemd/systemd", "--unit=basic.target", "--log-target=null"], [deb.parent])
    try:
        eventually(lambda: run("systemctl", "is-active", "basic.target"))
        install(deb)
        check_packaged_configuration()
        check_environment_file(deb)
        check_stricter_sandbox()
        configure()
        check_configured_paths()
        check_system_calls()
        check_granted_capabilities()
        check_forbidden_call_is_noticed()
        check_removal()
    except (machine.Failed, OSError):
        print(subprocess.getoutput(f"tail -n 20 {LOG}; systemctl status althing"), file=sys.stderr)
        raise
    return 0


def install(deb: Path) -> None:
    run("dpkg", "--install", deb)
    check(state("ActiveState") == "inactive", "the package has started the service")
    report = run("systemd-analyze", "security", "--offline=true", UNIT)
    exposure = float(re.findall(r"exposure level for \S+ ([\d.]+)", report)[0])
    check(exposure < EXPOSURE_MAX, report)
    # Without an error number, a call that the filter forbids kills the member, so that none can go unnoticed.
    drop_in("test", f"SystemCallErrorNumber=\nRestart=no\nStandardOutput=append:{LOG}")
    print(f"the package installs, starts nothing, and its unit has an exposure of {exposure}")


def check_packaged_configuration() -> None:
    run("systemctl", "enable", "--now", "althing")
    run("althing", "put", "greeting", "hello")
    status = dict(re.findall(r"(\w+):\s*(.*)", Path(f"/proc/{state('MainPID')}/status").read_text()))
    check((status["Seccomp"], status["NoNewPrivs"]) == ("2", "1"), f"the sandbox is not in force: {status}")
    check(int(status["CapEff"], 16) == CAP_NET_BIND_SERVICE, f"the member has the capabilities {status['CapEff']}")
    print("the packaged configuration serves, under the filter and with one capability")


def check_environment_file(deb: Path) -> None:
    status = ENVIRONMENT.stat()
    check((status.st_uid, status.st_mode & 0o777) == (0, 0o600), f"others than root can read {ENVIRONMENT}")
    example = ENVIRONMENT.read_text()
    ENVIRONMENT.unlink()
    restart()
    ENVIRONMENT.touch(0o600)
    ENVIRONMENT.write_text(example.replace("#AWS_SECRET_ACCESS_KEY=", "AWS_SECRET_ACCESS_KEY=a/b+c="))
    run("dpkg", "--install", deb)
    restart()
    variables = Path(f"/proc/{state('MainPID')}/environ").read_text().split("\0")
    of_aws = [variable for variable in variables if variable.startswith("AWS_")]
    check(of_aws == ["AWS_SECRET_ACCESS_KEY=a/b+c="], f"the member has the variables {of_aws}")
    print("the environment file is root's alone, may be missing, outlives an upgrade, and reaches the member")


def check_stricter_sandbox() -> None:
    page = (machine.CHECKOUT / "docs/operating/install.md").read_text()
    block = textwrap.dedent(re.findall(r"```ini\n(.*?)```", page, re.DOTALL)[0])
    Path("/mnt/backups").mkdir(parents=True, exist_ok=True)
    file = drop_in("strict", block)
    restart()
    check(run("althing", "get", "greeting") == "hello\n", "the value is lost")
    file.unlink()
    print("the manual's drop-in for a stricter sandbox works")


def configure() -> None:
    for directory in (DATA, ARCHIVE, KEYS, FILES / "mounted", ACCESS_LOG.parent):
        directory.mkdir(parents=True)
    machine.make_certificate(KEYS, "IP:127.0.0.1")
    run("openssl", "rand", "-base64", "-out", KEYS / "data.key", "32")
    (FILES / "index.html").write_text("a static file")
    run("chown", "-R", "althing:", DATA, ARCHIVE, KEYS, ACCESS_LOG.parent)
    Path("/etc/althing.yaml").write_text(CONFIGURATION)
    restart()


def check_configured_paths() -> None:
    run("althing", "put", "greeting", "hello", "--endpoints", f"unix://{SOCKET}")
    secure = run("althing", "get", "greeting", "--endpoints", "https://127.0.0.1:443", "--cacert", KEYS / "ca.crt")
    check(secure == "hello\n", f"port 443 answers {secure!r}")
    eventually(lambda: run("althing", "route", "add", "site", "--path", "/", "--root", FILES))
    eventually(lambda: check(get("/index.html") == "a static file", "the file is not served"))
    run("mount", "-t", "tmpfs", "late", FILES / "mounted")
    (FILES / "mounted/late.html").write_text("mounted later")
    check(get("/mounted/late.html") == "mounted later", "a file system that is mounted after the start is not seen")
    eventually(lambda: check("/index.html" in ACCESS_LOG.read_text(), "the access log is empty"))
    archived = ["althing", "snapshot", "list", str(ARCHIVE), f"--encryption-key-file={KEYS}/data.key"]
    eventually(lambda: check("continuous" in run(*archived), "nothing is archived"))
    restart()
    check(run("althing", "get", "greeting") == "hello\n", "the value is lost")
    check(ACCESS_LOG.exists(), "stopping has deleted the access log")
    print("data, keys and files in /home, an archive in /usr, a socket in /tmp, a log in /dev/shm, a late mount and low ports work")


def check_system_calls() -> None:
    pid = state("MainPID")
    use_redis()
    for port, request, reply in ((11211, b"set k 0 0 1\r\nv\r\n", b"STORED"), (2181, b"ruok", b"imok")):
        with socket.create_connection(("127.0.0.1", port)) as connection:
            connection.sendall(request)
            check(connection.recv(64).startswith(reply), f"port {port} does not answer {reply!r}")
    with socket.socket(type=socket.SOCK_DGRAM) as dns:
        dns.settimeout(30)
        dns.sendto(b"id\1\0\0\1\0\0\0\0\0\0\6consul\7service\6consul\0\0\1\0\1", ("127.0.0.2", 53))
        check(dns.recv(512).startswith(b"id"), "DNS does not answer")
    proxy_to_named_backend()
    run("althing", "bench", "put", "--total", "300", "--value-size", "65536")
    run("althing", "defrag")
    run("althing", "snapshot", "save", "--all", "/scratch/backup", "--encryption-key-file", KEYS / "data.key")
    add_and_remove_member()
    metrics = get(":2379/metrics")
    for name in ("process_start_time_seconds", "process_resident_memory_bytes", "os_fd_used", "althing_memory_keyspace_limit_bytes"):
        check(re.search(rf"^{name} [1-9]", metrics, re.MULTILINE), f"{name} is not measured")
    check(state("MainPID") == pid, "the member has ended")
    restart()
    check("not permitted" not in LOG.read_text(), "the log names a refusal")
    print("every port, scripts, long reads, name resolution, backups and a joining member need no forbidden system call")


def use_redis() -> None:
    redis = resp.Connection(6379)
    fill = "for i = 1, 20000 do redis.call('set', 'key' .. i, i) end return 1"
    eventually(lambda: check(redis.exchange([["eval", fill, 0]]) == [1], "the script is refused"), seconds=15)
    check(len(redis.call("keys key*")) == 20000, "KEYS misses keys")


class Backend(socketserver.StreamRequestHandler):
    def handle(self) -> None:
        while self.rfile.readline().strip():
            pass
        self.wfile.write(b"HTTP/1.0 200 OK\r\nContent-Length: 16\r\n\r\nfrom the backend")


def proxy_to_named_backend() -> None:
    with socketserver.TCPServer(("127.0.0.1", 9000), Backend) as backend:
        threading.Thread(target=backend.serve_forever, daemon=True).start()
        run("althing", "route", "add", "backend", "--path", "/backend.html", "--backends", "localhost:9000")
        eventually(lambda: check(get("/backend.html") == "from the backend", "the backend is not reached"))
        backend.shutdown()


def add_and_remove_member() -> None:
    added = run("althing", "members", "add", "two", "--peer-urls", "http://127.0.0.1:22380")
    command = next(line for line in added.splitlines() if "althing serve" in line).split()
    command += ["--data-dir=/scratch/two", "--listen-client-urls=http://127.0.0.1:22379", f"--encryption-key-file={KEYS}/data.key"]
    with subprocess.Popen(command, stderr=subprocess.DEVNULL) as second:
        try:
            eventually(lambda: run("althing", "get", "greeting", "--endpoints", "127.0.0.1:22379"))
            eventually(lambda: run("althing", "members", "remove", "two"))
        finally:
            second.kill()


def check_granted_capabilities() -> None:
    # What `setcap cap_net_bind_service=+ep` writes: revision 2 with the effective bit, and the permitted set.
    os.setxattr("/usr/bin/althing", "security.capability", struct.pack("<5I", 0x02000001, CAP_NET_BIND_SERVICE, 0, 0, 0))
    restart()
    os.removexattr("/usr/bin/althing", "security.capability")
    shutil.chown(KEYS / "tls.key", "root")
    drop_in("keys", "AmbientCapabilities=CAP_NET_BIND_SERVICE CAP_DAC_READ_SEARCH")
    restart()
    print("a binary with setcap, and a drop-in that reads root's key by a capability, still start")


def check_forbidden_call_is_noticed() -> None:
    file = drop_in("planted", "SystemCallFilter=~setpriority")
    with contextlib.suppress(machine.Failed, OSError):
        restart()
        use_redis()
    eventually(lambda: check(state("ExecMainStatus") == str(signal.SIGSYS.value), "a forbidden call is not noticed"), seconds=10)
    file.unlink()
    print("with a planted filter that forbids setpriority, this test sees the member killed")


def check_removal() -> None:
    run("systemctl", "daemon-reload")
    run("systemctl", "start", "althing")
    run("dpkg", "--remove", "althing")
    check(state("ActiveState") == "inactive", "the service outlives its package")
    check(ENVIRONMENT.exists(), "removing has deleted the environment file")
    run("dpkg", "--purge", "althing")
    check(not ENVIRONMENT.exists(), "purging has left the keys in the environment file")
    check(any(Path("/var/lib/althing/data").iterdir()), "the data is gone")
    print("removing the package stops the service, and purging it keeps the data")


def drop_in(name: str, settings: str) -> Path:
    DROP_INS.mkdir(exist_ok=True)
    file = DROP_INS / f"{name}.conf"
    file.write_text(f"[Service]\n{settings}\n")
    run("systemctl", "daemon-reload")
    return file


def restart() -> None:
    """Stops the member, which must end well, and waits until it is ready again."""
    run("systemctl", "daemon-reload")
    run("systemctl", "stop", "althing")
    check(state("Result") == "success", f"the member ended with {state('Result')} {state('ExecMainStatus')}")
    run("timeout", "120", "systemctl", "start", "althing")


def state(name: str) -> str:
    return run("systemctl", "show", "--value", "--property", name, "althing").strip()


def get(target: str) -> str:
    with urllib.request.urlopen(f"http://127.0.0.1{target}", timeout=30) as response:
        return str(response.read().decode())


if __name__ == "__main__":
    sys.exit(main())
