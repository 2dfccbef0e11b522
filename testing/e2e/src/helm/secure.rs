//! Three members with TLS, encryption and every kind of port go through what `docs/operating/kubernetes.md` describes.

use std::ffi::OsString;
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, ensure};
use cluster::tools;
use serde_json::json;

use super::chart::{Helm, expect_refusal};
use super::control_plane::{Kubernetes, ZONE_LABEL};
use super::image::Image;
use super::kubelet::Kubelet;
use super::pod::{items, text};
use super::release::{MARKER, NAME, Release, pod_name};

const NAMESPACE: &str = "secure";
const MEMBERS: usize = 3;

/// The ports of `secure.yaml` that etcdctl speaks to: `default` and `my_events`.
const ETCD_PORTS: [u16; 2] = [2379, 2479];

pub fn run(helm: &Helm<'_>, kubernetes: &Kubernetes, image: &Image) -> anyhow::Result<()> {
    kubernetes.create_namespace(NAMESPACE)?;
    let kubelet = Kubelet::new(kubernetes, image, NAMESPACE)?;
    let secrets = tempfile::tempdir()?;
    create_secrets(&kubelet, secrets.path())?;
    let files = [("ETCDCTL_CACERT", "ca.crt"), ("ETCDCTL_CERT", "tls.crt"), ("ETCDCTL_KEY", "tls.key")];
    let certificates = files.map(|(variable, file)| (variable, OsString::from(secrets.path().join(file))));
    let release = Release::install(helm, kubelet, "secure.yaml", certificates.into())?;
    let mut scenario = Scenario { release, kubernetes, secrets: secrets.path() };
    scenario.bootstrap()?;
    scenario.write()?;
    scenario.evict()?;
    scenario.kill_all()?;
    scenario.grow_and_shrink()?;
    scenario.replace_volume()?;
    scenario.update()
}

/// Makes the certificates and keys as the manual does.
fn create_secrets(kubelet: &Kubelet<'_>, dir: &Path) -> anyhow::Result<()> {
    let openssl = |line: &str| tools::run(Command::new("openssl").current_dir(dir).args(line.split(' ')));
    let request = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes";
    let (clients, members) = (kubelet.service_name(NAME), kubelet.service_name(&format!("{NAME}-members")));
    openssl(&format!("{request} -keyout ca.key -out ca.crt -subj /CN=althing-ca"))?;
    openssl(&format!(
        "{request} -keyout tls.key -out tls.crt -subj /CN=althing -CA ca.crt -CAkey ca.key \
         -addext basicConstraints=CA:FALSE -addext subjectAltName=DNS:{clients},DNS:*.{members}"
    ))?;
    let create = |name: &str, files: &[&str]| {
        let files: Vec<String> = files.iter().map(|file| dir.join(file).display().to_string()).collect();
        kubelet.kubectl(&["create", "secret", "generic", name, "--from-file", &files.join(",")])
    };
    create("althing-tls", &["ca.crt", "tls.crt", "tls.key"])?;
    for name in ["althing-encryption", "althing-gossip"] {
        openssl("rand -base64 -out key 32")?;
        create(name, &["key"])?;
    }
    Ok(())
}

struct Scenario<'a> {
    release: Release<'a>,
    kubernetes: &'a Kubernetes,
    /// The directory of the certificates.
    secrets: &'a Path,
}

impl Scenario<'_> {
    fn bootstrap(&mut self) -> anyhow::Result<()> {
        self.release.wait_until_ready(MEMBERS)?;
        let starts = self.release.incarnations();
        ensure!(
            starts.iter().all(|(_, starts)| *starts == 1),
            "a pod restarted:\n{}",
            self.release.kubelet.logs()
        );
        let pods = self.release.kubelet.objects.of_kind("Pod");
        let mut zones: Vec<String> =
            pods.map(|pod| text(&pod["metadata"]["labels"][ZONE_LABEL]).to_owned()).collect();
        self.release.check_zones(&zones)?;
        zones.sort();
        zones.dedup();
        ensure!(zones.len() == MEMBERS, "the pods are in the zones {zones:?}");
        println!(
            "three restricted pods bootstrap without a restart, and learn their zones: {}",
            zones.join(", ")
        );
        Ok(())
    }

    fn write(&mut self) -> anyhow::Result<()> {
        self.release.althing("keyspace create my_events")?;
        for port in ETCD_PORTS {
            self.release.etcdctl(port, &format!("put greeting {MARKER}"))?;
        }
        self.expect_from_redis(&["set", "greeting", MARKER], "OK")?;
        self.check_data()?;
        ensure!(!self.release.volumes_hold_marker()?, "a volume holds a value in plain text");
        self.check_service_ports()?;
        self.check_certificate_is_required()?;
        println!("etcdctl and redis-cli write through the Service over TLS, and no volume holds their value");
        Ok(())
    }

    /// Every TCP port of both Services leads to a listener.
    fn check_service_ports(&self) -> anyhow::Result<()> {
        for slice in self.release.kubelet.objects.of_kind("EndpointSlice") {
            let ip = text(&slice["endpoints"][0]["addresses"][0]);
            for port in items(&slice["ports"]).iter().filter(|port| port["protocol"] == "TCP") {
                TcpStream::connect(format!("{ip}:{}", port["port"]))
                    .with_context(|| format!("{port} is closed"))?;
            }
        }
        Ok(())
    }

    fn check_certificate_is_required(&self) -> anyhow::Result<()> {
        let anonymous = tools::run(
            Command::new(tools::etcd()?.join("etcdctl"))
                .env("ETCDCTL_CACERT", self.secrets.join("ca.crt"))
                .arg(format!("--endpoints=https://{}:2379", self.release.host()))
                .args(["--command-timeout=2s", "get", "greeting"]),
        );
        ensure!(anonymous.is_err(), "a client without a certificate is served");
        Ok(())
    }

    fn evict(&mut self) -> anyhow::Result<()> {
        let kubernetes = self.kubernetes;
        let evict = |ordinal: usize| {
            let name = pod_name(ordinal);
            let eviction =
                json!({ "apiVersion": "policy/v1", "kind": "Eviction", "metadata": { "name": name } });
            let path = format!("/api/v1/namespaces/{NAMESPACE}/pods/{name}/eviction");
            kubernetes.kubectl_with(&["create", "--raw", &path], &eviction.to_string())
        };
        self.release.eventually(|_| evict(0))?;
        expect_refusal(evict(1), "disruption budget")?;
        self.release.wait_until_ready(MEMBERS)?;
        self.check_data()?;
        println!("an evicted pod returns at a new address; meanwhile the budget refuses a second eviction");
        Ok(())
    }

    fn kill_all(&mut self) -> anyhow::Result<()> {
        let kubelet = &mut self.release.kubelet;
        kubelet.pods.values_mut().for_each(|pod| pod.running = None);
        kubelet.held_down = (1..MEMBERS).map(pod_name).collect();
        self.release.eventually(|release| {
            let first = release.kubelet.pods.get(&pod_name(0)).and_then(|pod| pod.running.as_ref());
            ensure!(first.is_some_and(|running| running.has_started), "the first pod has not started");
            Ok(())
        })?;
        ensure!(self.release.ready_count() == 0, "a member without a quorum is ready");
        self.release.kubelet.held_down.clear();
        self.release.wait_until_ready(MEMBERS)?;
        self.check_data()?;
        println!("after all are killed, one alone is live but not ready; together they have all data");
        Ok(())
    }

    fn grow_and_shrink(&mut self) -> anyhow::Result<()> {
        let last = pod_name(MEMBERS);
        self.release.grow()?;
        self.release.althing(&format!("members drain {last}"))?;
        self.release.althing(&format!("members remove {last}"))?;
        self.release.upgrade(&format!("replicas={MEMBERS}"))?;
        self.release.wait_until_ready(MEMBERS)?;
        self.release.kubelet.kubectl(&["delete", "pvc", &format!("data-{last}")])?;
        self.check_data()?;
        println!("the cluster grows to four members without a restart of the others, and shrinks again");
        Ok(())
    }

    fn replace_volume(&mut self) -> anyhow::Result<()> {
        let name = pod_name(1);
        let url =
            format!("https://{name}.{}:2380", self.release.kubelet.service_name(&format!("{NAME}-members")));
        self.release.upgrade("initialMembers=0")?;
        self.release.althing(&format!("members remove {name}"))?;
        self.release.kubelet.kubectl(&[
            "delete",
            &format!("pvc/data-{name}"),
            &format!("pod/{name}"),
            "--wait=false",
        ])?;
        self.release.althing(&format!("members add {name} --peer-urls {url}"))?;
        self.release.wait_until_ready(MEMBERS)?;
        self.check_data()?;
        println!("an initial member whose volume is lost joins again");
        Ok(())
    }

    fn update(&mut self) -> anyhow::Result<()> {
        expect_refusal(self.release.upgrade("tls.peer.secretName="), "the peer URLs would change")?;
        let before = self.release.incarnations();
        self.release.upgrade("flags.snapshot-count=5000")?;
        let mut fewest_ready = MEMBERS;
        self.release.eventually(|release| {
            fewest_ready = fewest_ready.min(release.ready_count());
            let is_new = |(uid, _): &(String, u32)| before.iter().all(|(old, _)| old != uid);
            ensure!(release.incarnations().iter().all(is_new), "an old pod is left");
            ensure!(release.ready_count() == MEMBERS, "a new pod is not ready");
            Ok(())
        })?;
        ensure!(fewest_ready == MEMBERS - 1, "only {fewest_ready} pods were ready during the update");
        self.check_data()?;
        println!("a changed flag replaces the pods one at a time, and a change of the peer URLs is refused");
        Ok(())
    }

    fn check_data(&mut self) -> anyhow::Result<()> {
        for port in ETCD_PORTS {
            let value = self.release.etcdctl(port, "get greeting --print-value-only")?;
            ensure!(value.trim() == MARKER, "port {port} has the value {value:?}");
        }
        self.expect_from_redis(&["get", "greeting"], MARKER)
    }

    fn expect_from_redis(&mut self, words: &[&str], expected: &str) -> anyhow::Result<()> {
        let mut command = Command::new(crate::redis::programs::tool("redis-cli")?);
        command.current_dir(self.secrets).args(["-e", "-h", &self.release.host()]);
        command.args("--tls --cacert ca.crt --cert tls.crt --key tls.key".split(' ')).args(words);
        let reply = self.release.eventually(|_| tools::run(&mut command))?;
        ensure!(reply.trim() == expected, "{words:?} is answered with {reply:?}");
        Ok(())
    }
}
