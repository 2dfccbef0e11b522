"""Kubernetes on one machine: the control plane, containerd, the kubelet and kube-proxy. Only the cluster's DNS is a stand-in."""

import hashlib
import io
import json
import os
import shutil
import ssl
import subprocess
import sys
import tarfile
import urllib.request
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import cluster_dns
import machine
from machine import check, eventually, run

Json = Any

TOOLS = machine.CHECKOUT / "target/tools"
# The suite `kubernetes` shares the first environment. The server's package brings the kubelet and kube-proxy.
CONDA = {"kubernetes-1.34": ["kubernetes-server=1.34", "kubernetes-client=1.34"], "helm-3": ["kubernetes-helm=3"]}
DEBIAN = ["containerd", "runc", "containernetworking-plugins"]
RUNTIME = TOOLS / "container-runtime"
PROGRAMS = [*(TOOLS / name / "bin" for name in CONDA), RUNTIME / "usr/bin", RUNTIME / "usr/sbin"]

NAME = "machine"
ZONE_LABEL = "topology.kubernetes.io/zone"
ZONE = "zone-a"
ADDRESS = "10.244.0.1"
POD_NETWORK = "10.244.0.0/24"
SERVICE_NETWORK = "10.96.0.0/24"
API = f"https://{ADDRESS}:6443"
TOKEN = "everything"
DIR = Path("/scratch/node")
KUBECONFIG = DIR / "kubeconfig"
CONTAINERD = "/run/containerd/containerd.sock"
PAUSE_IMAGE = "registry.test/pause:1"
VOLUMES = Path("/scratch/volumes")
VOLUME_COUNT = 16
CONTROLLERS = "statefulset,endpointslice,disruption,serviceaccount,garbagecollector,persistentvolume-binder,pvc-protection"
KERNEL_SETTINGS = ["vm/overcommit_memory", "vm/panic_on_oom", "kernel/panic", "kernel/panic_on_oops", "kernel/keys/root_maxkeys", "kernel/keys/root_maxbytes"]

PAUSE = """
#include <signal.h>
#include <unistd.h>
static void stop(int signal) { _exit(0); }
int main(void) { signal(SIGTERM, stop); for (;;) pause(); }
"""

CONTAINERD_CONFIGURATION = f"""
version = 2
root = "/scratch/containerd"
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "{PAUSE_IMAGE}"
disable_apparmor = true
restrict_oom_score_adj = true
cni = {{ bin_dir = "{RUNTIME}/usr/lib/cni", conf_dir = "{DIR}/cni" }}
"""


def install_programs() -> None:
    """Fetches the programs on first use. Debian's packages are unpacked, because installing them would start services."""
    for name, packages in CONDA.items():
        if not (TOOLS / name / "conda-meta/history").exists():
            run("micromamba", "create", "--yes", "--quiet", "--channel", "conda-forge", "--prefix", TOOLS / name, *packages)
    if not (RUNTIME / "installed").exists():
        RUNTIME.mkdir(parents=True, exist_ok=True)
        run("apt-get", "download", *DEBIAN, cwd=RUNTIME)
        for package in RUNTIME.glob("*.deb"):
            run("dpkg-deb", "--extract", package, RUNTIME)
            package.unlink()
        (RUNTIME / "installed").touch()


def run_again_inside(files: list[Path]) -> int:
    """Runs this script on a machine that has the programs, and `files`."""
    install_programs()
    # The first process must reap the containers' orphans, as a shell does while it waits.
    return machine.run_again_inside(["bash", "-c", "sleep infinity & wait"], [file.resolve().parent for file in files])


@contextmanager
def control_plane() -> Iterator[None]:
    """Starts Kubernetes with volumes, but without a node. A failure prints the logs. The processes end with the machine."""
    os.environ["PATH"] = ":".join([*map(str, PROGRAMS), os.environ["PATH"]])
    os.environ["KUBECONFIG"] = str(KUBECONFIG)
    (DIR / "cni").mkdir(parents=True)
    machine.make_certificate(DIR, f"IP:{ADDRESS}")
    # Without an address of its own, a bridge changes it as its ports come and go.
    run("ip", "link", "add", "pods", "address", "02:00:00:00:00:01", "up", "type", "bridge")
    run("ip", "address", "add", f"{ADDRESS}/24", "dev", "pods")
    run("ip", "route", "add", SERVICE_NETWORK, "dev", "pods")
    try:
        start_control_plane()
        create({"apiVersion": "v1", "kind": "List", "items": [local_volume(index) for index in range(VOLUME_COUNT)]})
        yield
    except (machine.Failed, OSError):
        print(logs(), file=sys.stderr)
        raise


def start(image: Path) -> None:
    """Makes the machine a node of the control plane, and loads `image`."""
    start_runtime(image)
    start_kubelet()
    cluster_dns.serve(ADDRESS, get)
    Path("/etc/resolv.conf").write_text(f"nameserver {ADDRESS}\n")
    eventually(lambda: check(is_ready(get(f"/api/v1/nodes/{NAME}")), "the node is not ready"))


def start_runtime(image: Path) -> None:
    bridge = {"type": "bridge", "bridge": "pods", "isDefaultGateway": True, "hairpinMode": True}
    bridge["ipam"] = {"type": "host-local", "subnet": POD_NETWORK}
    write("cni/pods.conflist", {"cniVersion": "1.0.0", "name": "pods", "plugins": [bridge]})
    (DIR / "containerd.toml").write_text(CONTAINERD_CONFIGURATION)
    spawn("containerd", {"config": DIR / "containerd.toml"})
    eventually(lambda: run("ctr", "version"))
    for archive in (pause_image(), image):
        run("ctr", "--namespace=k8s.io", "images", "import", archive)


def pause_image() -> Path:
    """The image of the process that holds a pod's namespaces, in the format of `docker save`."""
    run("cc", "-static", "-xc", "-", "-o", DIR / "pause", stdin=PAUSE)
    layer = archive_of({"pause": (DIR / "pause").read_bytes()})
    architecture = run("dpkg", "--print-architecture").strip()
    files = {"type": "layers", "diff_ids": [f"sha256:{hashlib.sha256(layer).hexdigest()}"]}
    config = {"architecture": architecture, "os": "linux", "config": {"Entrypoint": ["/pause"]}, "rootfs": files}
    manifest = [{"Config": "config.json", "RepoTags": [PAUSE_IMAGE], "Layers": ["layer.tar"]}]
    contents = {"layer.tar": layer, "config.json": json.dumps(config).encode(), "manifest.json": json.dumps(manifest).encode()}
    (DIR / "pause.tar").write_bytes(archive_of(contents))
    return DIR / "pause.tar"


def archive_of(files: Mapping[str, bytes]) -> bytes:
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w") as archive:
        for name, contents in files.items():
            header = tarfile.TarInfo(name)
            header.size, header.mode = len(contents), 0o755
            archive.addfile(header, io.BytesIO(contents))
    return buffer.getvalue()


def start_control_plane() -> None:
    """Kubernetes keeps its own objects in the Althing under test."""
    spawn("althing", {"data-dir": DIR / "store"}, "serve")
    (DIR / "tokens.csv").write_text(f"{TOKEN},admin,admin,system:masters\n")
    kubeconfig = {
        "current-context": "it",
        "contexts": [{"name": "it", "context": {"cluster": "it", "user": "admin"}}],
        "clusters": [{"name": "it", "cluster": {"server": API, "certificate-authority": str(DIR / "ca.crt")}}],
        "users": [{"name": "admin", "user": {"token": TOKEN}}],
    }
    write(KUBECONFIG.name, {"apiVersion": "v1", "kind": "Config", **kubeconfig}).chmod(0o600)
    server = {
        "etcd-servers": "http://127.0.0.1:2379",
        "advertise-address": ADDRESS,
        "tls-cert-file": DIR / "tls.crt",
        "tls-private-key-file": DIR / "tls.key",
        "token-auth-file": DIR / "tokens.csv",
        "service-cluster-ip-range": SERVICE_NETWORK,
        "service-account-issuer": "https://kubernetes.default.svc",
        "service-account-key-file": DIR / "tls.crt",
        "service-account-signing-key-file": DIR / "tls.key",
        # No controller of nodes runs, which would remove that taint.
        "disable-admission-plugins": "TaintNodesByCondition",
        # Gives a pod the zone of its node. On by default from Kubernetes 1.35.
        "feature-gates": "PodTopologyLabelsAdmission=true",
    }
    spawn("kube-apiserver", server)
    eventually(lambda: get("/api/v1/namespaces/default/services/kubernetes"))
    # On a busy machine they would lose their lease and exit.
    client = {"kubeconfig": KUBECONFIG, "leader-elect": "false", "secure-port": 0}
    spawn("kube-controller-manager", {**client, "controllers": CONTROLLERS})
    spawn("kube-scheduler", client)


def start_kubelet() -> None:
    # The kubelet insists on the kernel's log and on changing these settings, which are the host's. It gets plain files instead.
    Path("/dev/kmsg").symlink_to("null")
    for setting in KERNEL_SETTINGS:
        copy = shutil.copyfile(f"/proc/sys/{setting}", DIR / setting.replace("/", "."))
        run("mount", "--bind", copy, f"/proc/sys/{setting}")
    kubelet = {
        "apiVersion": "kubelet.config.k8s.io/v1beta1",
        "kind": "KubeletConfiguration",
        "containerRuntimeEndpoint": f"unix://{CONTAINERD}",
        "clusterDNS": [ADDRESS],
        "clusterDomain": "cluster.local",
        "authentication": {"anonymous": {"enabled": True}, "webhook": {"enabled": False}},
        "authorization": {"mode": "AlwaysAllow"},
        "oomScoreAdj": 0,
        "failSwapOn": False,
        "makeIPTablesUtilChains": False,
        # The disk is the host's, and may be well filled. An image that was collected could not be pulled again.
        "evictionHard": {"nodefs.available": "100Mi"},
        "imageGCHighThresholdPercent": 100,
    }
    flags = {"config": write("kubelet.json", kubelet), "root-dir": "/scratch/kubelet", "node-ip": ADDRESS}
    spawn("kubelet", {**flags, "node-labels": f"{ZONE_LABEL}={ZONE}", "kubeconfig": KUBECONFIG})
    # A limit or time-out of 0 leaves the kernel's setting as it is.
    conntrack = {f"conntrack-{name}": 0 for name in ("max-per-core", "tcp-timeout-established", "tcp-timeout-close-wait")}
    proxy = {"proxy-mode": "nftables", "cluster-cidr": POD_NETWORK, "oom-score-adj": 0}
    spawn("kube-proxy", {**proxy, **conntrack, "kubeconfig": KUBECONFIG})


def local_volume(index: int) -> Json:
    path = VOLUMES / f"volume-{index}"
    path.mkdir(parents=True)
    any_node = {"key": "kubernetes.io/hostname", "operator": "Exists"}
    spec = {
        "capacity": {"storage": "100Gi"},
        "accessModes": ["ReadWriteOnce"],
        "local": {"path": str(path)},
        "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [any_node]}]}},
    }
    return {"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": path.name}, "spec": spec}


def get(path: str) -> Json:
    """Reads an object or a list. Polling with kubectl would take much of the machine."""
    request = urllib.request.Request(API + path, headers={"Authorization": f"Bearer {TOKEN}"})
    with urllib.request.urlopen(request, timeout=60, context=ssl.create_default_context(cafile=DIR / "ca.crt")) as response:
        return json.load(response)


def create(manifest: Json) -> None:
    run("kubectl", "create", "--filename=-", stdin=json.dumps(manifest))


def is_ready(node_or_pod: Json) -> bool:
    conditions = node_or_pod["status"].get("conditions", [])
    return any((condition["type"], condition["status"]) == ("Ready", "True") for condition in conditions)


def logs() -> str:
    """The pods, the latest events and the ends of the logs, to explain a failure."""
    state = "kubectl get pods,pvc -A -o wide; kubectl get events -A --sort-by=lastTimestamp | tail -n 20"
    return subprocess.getoutput(f"{state}; tail -n 12 {DIR}/*.log /var/log/pods/*/*/*.log | cut -c-300")


def write(name: str, contents: Json) -> Path:
    (DIR / name).write_text(json.dumps(contents))
    return DIR / name


def spawn(program: str, flags: Mapping[str, object], *words: str) -> None:
    with (DIR / f"{program}.log").open("w") as log:
        command = [program, *words, *(f"--{flag}={value}" for flag, value in flags.items())]
        subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
