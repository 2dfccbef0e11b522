"""Checks the workspace in clients/rust: `lint`, `test`, or `outside ALTHING`, which uses the crate as a new user would."""

# mypy: disallow-untyped-defs

import os
import re
import shutil
import socket
import subprocess
import sys
import tempfile
import tomllib
from pathlib import Path

from starter import Member, wait_until

ROOT = Path(__file__).resolve().parents[3]
CRATE = ROOT / "clients/rust"
TARGET = ROOT / "target/clients"
EVERYTHING = ["--locked", "--workspace", "--all-features"]


def cargo(*arguments: str, cwd: Path = CRATE, target: Path = TARGET) -> None:
    environment = {**os.environ, "CARGO_TARGET_DIR": str(target), "RUSTDOCFLAGS": "--deny warnings"}
    subprocess.run(["cargo", *arguments], cwd=cwd, env=environment, check=True)


def version_in(folder: Path) -> str:
    return str(tomllib.loads((folder / "Cargo.toml").read_text())["workspace"]["package"]["version"])


def lint() -> None:
    assert version_in(CRATE) == version_in(ROOT), "the crate's version differs from the server's"
    cargo("fmt", "--all", "--check")
    cargo("clippy", *EVERYTHING, "--all-targets", "--", "--deny", "warnings")


def test() -> None:
    cargo("test", *EVERYTHING)
    cargo("doc", *EVERYTHING, "--lib", "--no-deps")


def outside(althing: str) -> None:
    """Runs the first example of the crate's documentation in new projects, which share only their compiled dependencies."""
    example = re.findall(r"```rust.*?\n(.*?)```", (CRATE / "README.md").read_text(), re.DOTALL)[0]
    with tempfile.TemporaryDirectory() as directory:
        scratch = Path(directory)
        for name, source in [("from-git", f"--git={repository(scratch).as_uri()}"), ("from-package", f"--path={package(scratch)}")]:
            project = scratch / name
            cargo("new", "--quiet", name, cwd=scratch)
            cargo("add", "--quiet", "althing-client", source, cwd=project)
            cargo("add", "--quiet", "tokio", "--features=macros,rt", cwd=project)
            (project / "src/main.rs").write_text(example)
            before = cpu_seconds()
            cargo("build", "--quiet", cwd=project, target=scratch / "target")
            print(f"{name} compiled in {cpu_seconds() - before:.0f} CPU seconds", flush=True)
            place_order(althing, scratch / "target/debug" / name)


def repository(scratch: Path) -> Path:
    """Commits the checkout's files to a new repository, since the checkout may have changes or no history."""
    path = scratch / "althing.git"
    subprocess.run(["git", "init", "--quiet", "--bare", path], check=True)
    git = ["git", f"--git-dir={path}", f"--work-tree={ROOT}", "-c", "user.name=Test", "-c", "user.email=test@example.com"]
    for command in (["add", "."], ["commit", "--quiet", "--no-gpg-sign", "--message=Snapshot"]):
        subprocess.run([*git, *command], cwd=ROOT, check=True)
    return path


def package(scratch: Path) -> Path:
    cargo("package", "--package=althing-client", "--allow-dirty", "--no-verify")
    name = f"althing-client-{version_in(CRATE)}"
    shutil.unpack_archive(TARGET / f"package/{name}.crate", scratch, "gztar")
    assert (scratch / name / "LICENSE").read_text() == (ROOT / "LICENSE").read_text()
    return scratch / name


def place_order(althing: str, program: Path) -> None:
    with Member.cluster(althing, listen=["redis"]) as (member,):

        def run(*command: str | Path) -> str:
            return subprocess.check_output(command, env={"ALTHING_ENDPOINTS": member.url}, text=True)

        def redis(command: str) -> bytes:
            with socket.create_connection(("127.0.0.1", member.ports["redis"])) as connection:
                connection.sendall(f"{command}\r\n".encode())
                return connection.recv(1024)

        wait_until(lambda: redis("LLEN shipping") == b":0\r\n", despite=(OSError,), what="the member serves")
        run(althing, "keyspace", "create", "system")
        assert run(program).startswith("placed order 17 with fence ")
        assert run(althing, "get", "orders/17").strip() == "placed"
        wait_until(lambda: redis("LPOP shipping") == b"$2\r\n17\r\n", what="the message arrives")


def cpu_seconds() -> float:
    times = os.times()
    return times.children_user + times.children_system


match sys.argv[1:]:
    case ["lint"]:
        lint()
    case ["test"]:
        test()
    case ["outside", binary]:
        outside(binary)
    case _:
        sys.exit(__doc__)
