"""Deploys a member to a machine like a cloud image: with the real systemd and OpenSSH, no login for root, and a user with sudo.

Usage: deploy.py PATH/TO/althing, as root.
"""

import argparse
import shutil
import sys
import urllib.request
from pathlib import Path

import machine
from machine import check, eventually, expect_failure, run
from unit import ENVIRONMENT, UNIT, drop_in, restart, state

CLUSTER = Path("/scratch/cluster")
CONFIGURATION = Path("/etc/althing.yaml")
SSH = Path("/root/.ssh")
SSH_LOG = Path("/run/sshd.log")
SUDOERS = Path("/etc/sudoers")
NO_CREDENTIALS = "write no backups"
NO_PROXY = "no proxy is named"

# n1 is behind a jump host, and is set up for a person at a terminal.
SSH_CONFIGURATION = """
BatchMode yes
StrictHostKeyChecking accept-new
User cloud
HostName 127.0.0.1
Host n1
  ProxyJump jump
  RequestTTY force
  RemoteCommand tmux
"""


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("althing", type=Path)
    althing = parser.parse_args().althing.resolve()
    if not machine.is_inside():
        return machine.run_again_inside(["/lib/systemd/systemd", "--unit=basic.target", "--log-target=null"], [althing.parent])
    eventually(lambda: run("systemctl", "is-active", "basic.target"))
    install(althing)
    start_openssh()
    check_login()
    check_broken_configuration()
    check_hung_certificate()
    check_variables()
    check_backups_without_credentials()
    check_sandbox_and_flags()
    check_other_user()
    left = [*Path("/run").glob("**/althing-check-*"), *Path("/tmp").glob("althing-deploy-*")]
    check(not left and "althing-check" not in run("systemctl", "list-units", "--all"), f"a unit or these files are left: {left}")
    return 0


def install(althing: Path) -> None:
    shutil.copy(althing, "/usr/bin/althing")
    shutil.copy(machine.CHECKOUT / "ops/systemd/althing.service", UNIT)
    ENVIRONMENT.touch(0o600)
    run("sh", machine.CHECKOUT / "ops/debian/postinst", "configure")
    CLUSTER.mkdir()
    init("n1=127.0.0.1")


def start_openssh() -> None:
    run("useradd", "--create-home", "--password=*", "cloud")
    run("mount", "--mkdir", "-t", "tmpfs", "-o", "mode=700", "empty", SSH)
    for key in [SSH / "id_ed25519", SSH / "host_key"]:
        run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", key)
    (SSH / "config").write_text(SSH_CONFIGURATION)
    shutil.copy(SSH / "id_ed25519.pub", "/run/authorized_keys")
    Path("/run/sshd").mkdir(exist_ok=True)
    run("/usr/sbin/sshd", "-f/dev/null", f"-h{SSH}/host_key", f"-E{SSH_LOG}", "-oPermitRootLogin=no", "-oAuthorizedKeysFile=/run/authorized_keys")
    eventually(lambda: run("ssh", "jump", "true"), seconds=60)


def check_login() -> None:
    SUDOERS.write_text("cloud ALL=(ALL) ALL\n")
    expect_failure(deploy, "sudo without a password")
    SUDOERS.write_text("Defaults use_pty, secure_path=/usr/bin\ncloud ALL=(ALL) NOPASSWD: ALL\n")
    before = SSH_LOG.read_text().count("Accepted")
    deploy()
    logins = SSH_LOG.read_text().count("Accepted") - before
    check(logins == 2, f"the jump host and the machine got {logins} logins")
    restart()
    print("a user with sudo deploys in one login, and the member starts")


def check_broken_configuration() -> None:
    """`--restart` needs three members, so the runbook in docs/operating/deploy.md tries that."""
    good = CONFIGURATION.read_bytes()
    for broken in [good + b"max-txn-ops: many\n", b"name: [\xff\n"]:
        CONFIGURATION.write_bytes(broken)
        expect_failure(lambda: run("systemctl", "restart", "althing"), "althing.service")
        expect_failure(deploy, "--force")
        deploy("--force")
        check(CONFIGURATION.read_bytes() == good, "the broken file has stayed")
        eventually(lambda: run("systemctl", "is-active", "althing"))
    # This holds systemd's new process before it changes its user, where `deploy` may meet a member that keeps restarting.
    run("mkfifo", "/run/input")
    holding = drop_in("holding", "StandardInput=file:/run/input")
    run("systemctl", "restart", "--no-block", "althing")
    eventually(lambda: check(state("SubState") == "start", "it is not starting"))
    deploy()
    holding.unlink()
    restart()
    print("the mended configuration replaces one with which the member cannot start")


def check_hung_certificate() -> None:
    certificate = Path("/etc/althing/peer.pem")
    run("systemctl", "stop", "althing")
    kept = certificate.rename(certificate.with_suffix(".kept"))
    run("mkfifo", "--mode=644", certificate)
    run("systemctl", "start", "--no-block", "althing")
    eventually(lambda: check(f"waiting for {certificate}" in state("StatusText"), "systemd does not name the file"))
    with certificate.open("w") as pipe:
        pipe.write(kept.replace(certificate).read_text())
    eventually(lambda: run("systemctl", "is-active", "althing"))
    eventually(lambda: check("waiting" not in state("StatusText"), "the status stays"))
    print("a member names the certificate that hangs, and starts once that answers")


def check_variables() -> None:
    init("--set=outbound-proxy-from-env=true")
    ENVIRONMENT.write_text("export HTTPS_PROXY=http://127.0.0.1:3128\n")
    expect_failure(deploy, NO_PROXY)
    ENVIRONMENT.write_text("HTTPS_PROXY = 'http://127.0.0.1:3128'\n")
    deploy()
    drop_in("variables", "EnvironmentFile=")
    expect_failure(deploy, NO_PROXY)
    drop_in("variables", "EnvironmentFile=\nEnvironment=A=1 \\\n# a comment\n  HTTPS_PROXY=http://%H:3128\nExecStartPre=+touch /run/started")
    deploy()
    check(not Path("/run/started").exists(), "the check has run a command of the service")
    drop_in("variables", "EnvironmentFile=/etc/althing/variables")
    expect_failure(deploy, "systemd cannot run")
    (CLUSTER / "n1/althing/variables").write_text("HTTPS_PROXY=http://127.0.0.1:3128\n")
    deploy()
    print("the check has the variables of the unit and its drop-ins, also from a file that is being deployed")


def check_backups_without_credentials() -> None:
    key = Path("/etc/althing/s3")
    ENVIRONMENT.write_text(f"AWS_ENDPOINT_URL=http://127.0.0.1:9000\nAWS_SHARED_CREDENTIALS_FILE={key}\n")
    init("--set=backup-to=s3://b/althing", "--set=allow-outbound=127.0.0.1")
    check(NO_CREDENTIALS in deploy(), "nothing warns of the missing credentials")
    restart()
    eventually(lambda: check(is_alerting(), "the member does not alert"))
    key.write_text("""[default]\ncredential_process = echo '{"Version": 1, "AccessKeyId": "id", "SecretAccessKey": "secret"}'\n""")
    check(NO_CREDENTIALS not in deploy(), "the check does not see the credentials")
    eventually(lambda: check(not is_alerting(), "the alert stays"))
    print("without credentials for its backups, the member serves and alerts until it gets them")


def check_sandbox_and_flags() -> None:
    run("install", "-d", "-o", "althing", "/srv/logs")
    drop_in("flags", "ExecStart=\nExecStart=/usr/bin/althing serve --config-file /etc/althing.yaml --no-such-flag")
    expect_failure(deploy, "no-such-flag")
    drop_in("flags", "ProtectSystem=strict")
    init("--set=log-outputs=/srv/logs/althing.log")
    expect_failure(deploy, "cannot write to /srv/logs")
    init("--set=log-outputs=")
    print("the check has the service's flags and its view of the files")


def check_other_user() -> None:
    run("useradd", "--system", "store")
    drop_in("user", "User=store")
    expect_failure(deploy, "stop it first")
    run("systemctl", "stop", "althing")
    deploy()
    restart()
    print("the files go to the user that a drop-in names")


def init(*arguments: str) -> None:
    run("althing", "init", *arguments, cwd=CLUSTER)


def deploy(flags: str = "") -> str:
    return run("sh", "-c", f"./deploy {flags} 2>&1", cwd=CLUSTER)


def is_alerting() -> bool:
    with urllib.request.urlopen("http://127.0.0.1:2381/metrics", timeout=30) as metrics:
        return any(b"backup_credentials_missing" in line and line.endswith(b" 1\n") for line in metrics)


if __name__ == "__main__":
    sys.exit(main())
