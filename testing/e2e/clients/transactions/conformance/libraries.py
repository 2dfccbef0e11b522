"""Builds each library's driver, from the checkout or from a copy with a planted bug."""

# mypy: disallow-untyped-defs

import functools
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path
from typing import NamedTuple

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[4]
TARGET = ROOT / "target/clients"
LIBRARIES = ["rust", "python", "go"]


class Bug(NamedTuple):
    # Below the library's folder.
    file: str
    right: str
    wrong: str


@functools.cache
def driver_command(library: str, bug: Bug | None = None) -> list[str]:
    root = ROOT if bug is None else planted_copy(library, bug)
    return {"rust": build_rust, "python": build_python, "go": build_go}[library](root)


def planted_copy(library: str, bug: Bug) -> Path:
    root = TARGET / f"planted-{library}"
    shutil.rmtree(root, ignore_errors=True)
    for folder in [Path("clients", library), Path("examples"), HERE.relative_to(ROOT)]:
        shutil.copytree(ROOT / folder, root / folder, ignore=shutil.ignore_patterns("target", "__pycache__"))
    replace(root / "clients" / library / bug.file, re.escape(bug.right), bug.wrong)
    return root


def replace(file: Path, pattern: str, replacement: str) -> None:
    text, count = re.subn(pattern, lambda _: replacement, file.read_text(), flags=re.MULTILINE)
    if count != 1:
        raise LookupError(f"{file} has {pattern} {count} times")
    file.write_text(text)


def build_rust(root: Path) -> list[str]:
    manifest, name, locked = root / "clients/rust/Cargo.toml", "conformance-driver", ["--locked"]
    if root != ROOT:
        # The copy shares the compiled dependencies. With its own version and name, it overwrites nothing else.
        name, locked = "planted-driver", []
        replace(manifest, "^version = .*", 'version = "0.0.0"')
        replace(root / HERE.relative_to(ROOT) / "rust/Cargo.toml", "conformance-driver", name)
    selection = [f"--manifest-path={manifest}", "--workspace", "--all-features", f"--bin={name}"]
    subprocess.run(["cargo", "build", *selection, *locked, f"--target-dir={TARGET}"], check=True)
    return [str(TARGET / "debug" / name)]


def build_python(root: Path) -> list[str]:
    return ["env", f"PYTHONPATH={root / 'clients/python/src'}", sys.executable, "-Bu", str(HERE / "driver.py")]


def build_go(root: Path) -> list[str]:
    """The database drivers are Debian's."""
    workspace = root / "target/clients/go"
    shutil.rmtree(workspace, ignore_errors=True)
    shutil.copytree(root / "clients/go", workspace / "src/althing")
    environment = {**os.environ, "GO111MODULE": "off", "GOPATH": f"{workspace}:/usr/share/gocode"}
    for command in (["vet"], ["build", "-o", str(workspace / "driver")]):
        subprocess.run(["go", *command, "."], cwd=HERE / "go", env=environment, check=True)
    return [str(workspace / "driver")]
