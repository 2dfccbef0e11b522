//! Stands in for the kubelets and the cluster's DNS, in one namespace.
//!
//! It starts a container for each scheduled pod, calls the probes, and reports the pod's status. Names resolve only as the real
//! EndpointSlices say. Each new pod gets a new address. Probes are called in every round, whatever their period.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::Write;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use cluster::tools;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::container::{self, Container, pod_ip};
use super::control_plane::Kubernetes;
use super::image::Image;
use super::pod::{Objects, Probe, Sandbox, container_spec, items, text};

const KINDS: &str = "pods,endpointslices,configmaps,secrets,persistentvolumeclaims,statefulsets";
const RESTART_BACKOFF: Duration = Duration::from_secs(3);

/// The pods of one namespace. Dropping it kills them.
pub struct Kubelet<'a> {
    /// By name.
    pub pods: BTreeMap<String, Pod>,
    /// Pods whose container is not started while they are listed here.
    pub held_down: BTreeSet<String>,
    /// What the API server had in the last round.
    pub objects: Objects,
    pub namespace: &'static str,
    kubernetes: &'a Kubernetes,
    image: &'a Image,
    /// The last byte of the latest pod's address.
    last_host: u8,
    dir: TempDir,
}

/// A pod on its node.
pub struct Pod {
    pub uid: String,
    /// How often its container has been started.
    pub starts: u32,
    /// `None` between a container's end and its restart.
    pub running: Option<Running>,
    ip: Ipv4Addr,
    /// Its own name in DNS.
    host_name: String,
    dir: PathBuf,
    next_start: Instant,
    reported_ready: Option<bool>,
}

/// A container and its probes.
pub struct Running {
    pub container: Container,
    /// Its startup probe has passed.
    pub has_started: bool,
    pub is_ready: bool,
    is_terminating: bool,
    startup: Probe,
    liveness: Probe,
    readiness: Probe,
}

impl<'a> Kubelet<'a> {
    pub fn new(
        kubernetes: &'a Kubernetes,
        image: &'a Image,
        namespace: &'static str,
    ) -> anyhow::Result<Kubelet<'a>> {
        let dir = tempfile::Builder::new().prefix("althing-e2e-helm-").tempdir()?;
        // The suite's clients resolve the Services too. The mount is private to its namespace.
        let hosts = dir.path().join("hosts");
        write_hosts(&hosts, "")?;
        tools::run(Command::new("mount").arg("--bind").arg(hosts).arg("/etc/hosts"))?;
        Ok(Kubelet {
            pods: BTreeMap::new(),
            held_down: BTreeSet::new(),
            objects: Objects::default(),
            kubernetes,
            image,
            namespace,
            last_host: 1,
            dir,
        })
    }

    /// Runs kubectl in the namespace.
    pub fn kubectl(&self, arguments: &[&str]) -> anyhow::Result<String> {
        self.kubernetes.kubectl(&[&["--namespace", self.namespace], arguments].concat())
    }

    /// The directory that holds all persistent volumes.
    pub fn volumes(&self) -> PathBuf {
        self.dir.path().join("volumes")
    }

    /// The end of each pod's log.
    pub fn logs(&self) -> String {
        self.pods
            .iter()
            .map(|(name, pod)| format!("--- {name}\n{}\n", container::log_tail(&pod.dir)))
            .collect()
    }

    /// One round: brings the containers in line with the API server's pods, and the pods' status in line with the containers.
    pub fn sync(&mut self) -> anyhow::Result<()> {
        let list: Value = serde_json::from_str(&self.kubectl(&["get", KINDS, "--output=json"])?)?;
        self.objects = Objects(items(&list["items"]).to_vec());
        let records = self.dns_records();
        write_hosts(&self.dir.path().join("hosts"), &records)?;
        let scheduled = self.objects.of_kind("Pod").filter(|pod| pod["spec"]["nodeName"].is_string());
        let mut previous = std::mem::take(&mut self.pods);
        for object in scheduled.cloned().collect::<Vec<_>>() {
            let name = text(&object["metadata"]["name"]);
            let known = previous.remove(name).filter(|pod| object["metadata"]["uid"] == pod.uid);
            let mut pod = known.map_or_else(|| self.admit(&object), Ok)?;
            write_hosts(&pod.dir.join("hosts"), &format!("{} {}\n{records}", pod.ip, pod.host_name))?;
            let synced = match object["metadata"]["deletionTimestamp"].is_string() {
                true => self.stop(name, &mut pod),
                false => self.run(name, &mut pod, &object),
            };
            synced.with_context(|| format!("{name}:\n{}", container::log_tail(&pod.dir)))?;
            self.pods.insert(name.to_owned(), pod);
        }
        Ok(())
    }

    fn admit(&mut self, object: &Value) -> anyhow::Result<Pod> {
        let uid = text(&object["metadata"]["uid"]).to_owned();
        let dir = self.dir.path().join(&uid);
        fs::create_dir(&dir)?;
        self.last_host += 1;
        let service = self.service_name(text(&object["spec"]["subdomain"]));
        Ok(Pod {
            uid,
            starts: 0,
            running: None,
            ip: pod_ip(self.last_host),
            host_name: format!("{}.{service}", text(&object["spec"]["hostname"])),
            dir,
            next_start: Instant::now(),
            reported_ready: None,
        })
    }

    fn run(&self, name: &str, pod: &mut Pod, object: &Value) -> anyhow::Result<()> {
        match &mut pod.running {
            Some(running) => match running.container.exit_status()? {
                Some(_) => (pod.running, pod.next_start) = (None, Instant::now() + RESTART_BACKOFF),
                None => running.probe()?,
            },
            None if self.held_down.contains(name) || Instant::now() < pod.next_start => {}
            None => {
                pod.running = Some(self.start(pod, object)?);
                pod.starts += 1;
            }
        }
        self.report_status(name, pod)
    }

    fn start(&self, pod: &Pod, object: &Value) -> anyhow::Result<Running> {
        let sandbox = Sandbox { dir: &pod.dir, volumes: &self.volumes(), ip: pod.ip };
        Ok(Running {
            container: Container::start(container_spec(object, &self.objects, self.image, &sandbox)?)?,
            has_started: false,
            is_ready: false,
            is_terminating: false,
            startup: Probe::of(object, "startupProbe", pod.ip)?,
            liveness: Probe::of(object, "livenessProbe", pod.ip)?,
            readiness: Probe::of(object, "readinessProbe", pod.ip)?,
        })
    }

    /// Ends a deleted pod's container by SIGTERM, and then confirms the deletion.
    fn stop(&self, name: &str, pod: &mut Pod) -> anyhow::Result<()> {
        if let Some(running) = &mut pod.running {
            match running.container.exit_status()? {
                None if running.is_terminating => return Ok(()),
                None => {
                    running.is_terminating = true;
                    return running.container.terminate();
                }
                Some(status) => {
                    let was_serving = running.is_terminating && running.is_ready;
                    ensure!(status.success() || !was_serving, "SIGTERM ended it with {status}");
                }
            }
        }
        pod.running = None;
        self.kubectl(&["delete", "pod", name, "--force", "--grace-period=0", "--wait=false"]).map(drop)
    }

    fn report_status(&self, name: &str, pod: &mut Pod) -> anyhow::Result<()> {
        let is_ready = pod.is_ready();
        if pod.reported_ready == Some(is_ready) {
            return Ok(());
        }
        let now = tools::run(Command::new("date").args(["--utc", "+%FT%TZ"]))?;
        let status = if is_ready { "True" } else { "False" };
        let ready = json!({ "type": "Ready", "status": status, "lastTransitionTime": now.trim() });
        let ip = pod.ip.to_string();
        let status =
            json!({ "phase": "Running", "podIP": ip, "podIPs": [{ "ip": ip }], "conditions": [ready] });
        let patch = json!({ "status": status }).to_string();
        self.kubectl(&["patch", "pod", name, "--subresource=status", "--patch", &patch])?;
        pod.reported_ready = Some(is_ready);
        Ok(())
    }

    /// The lines of a hosts file. There is no kube-proxy, so a Service's name resolves to its ready endpoints.
    fn dns_records(&self) -> String {
        let mut records = String::new();
        for slice in self.objects.of_kind("EndpointSlice") {
            let service = self.service_name(text(&slice["metadata"]["labels"]["kubernetes.io/service-name"]));
            for endpoint in items(&slice["endpoints"]).iter().filter(|it| it["conditions"]["ready"] == true) {
                let ip = text(&endpoint["addresses"][0]);
                records += &match endpoint["hostname"].as_str() {
                    Some(host) => format!("{ip} {host}.{service}\n"),
                    None => format!("{ip} {service}\n"),
                };
            }
        }
        records
    }

    /// The name of a Service in DNS.
    pub fn service_name(&self, service: &str) -> String {
        format!("{service}.{}.svc.cluster.local", self.namespace)
    }
}

impl Drop for Kubelet<'_> {
    fn drop(&mut self) {
        // If this fails, the mount ends with the suite's namespace.
        drop(tools::run(Command::new("umount").arg("/etc/hosts")));
    }
}

impl Pod {
    pub fn is_ready(&self) -> bool {
        self.running.as_ref().is_some_and(|running| running.is_ready && !running.is_terminating)
    }
}

impl Running {
    /// Fails where the kubelet would restart the container.
    fn probe(&mut self) -> anyhow::Result<()> {
        if !self.has_started {
            let verdict = self.startup.call();
            ensure!(verdict != Some(false), "the startup probe has failed");
            self.has_started = verdict.is_some();
        }
        if self.has_started {
            ensure!(self.liveness.call() != Some(false), "the liveness probe has failed");
            self.is_ready = self.readiness.call().unwrap_or(self.is_ready);
        }
        Ok(())
    }
}

/// Overwrites the file in place, because it is mounted, and without emptying it first, because it is being read.
fn write_hosts(path: &Path, records: &str) -> anyhow::Result<()> {
    let content = format!("127.0.0.1 localhost\n{records}");
    let mut file = File::options().create(true).write(true).truncate(false).open(path)?;
    file.write_all(content.as_bytes())?;
    Ok(file.set_len(content.len() as u64)?)
}
