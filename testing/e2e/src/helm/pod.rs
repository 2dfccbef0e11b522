//! Reads a Pod object as the kubelet does: the container's command, variables, volumes and probes.

use std::fs::{self, Permissions};
use std::io::{BufRead, BufReader, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::os::unix::fs::{PermissionsExt, chown, symlink};
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde_json::Value;

use super::container::{ContainerSpec, Mount, User};
use super::image::Image;

/// The objects of one namespace.
#[derive(Default)]
pub struct Objects(pub Vec<Value>);

impl Objects {
    pub fn of_kind(&self, kind: &'static str) -> impl Iterator<Item = &Value> {
        self.0.iter().filter(move |object| object["kind"] == kind)
    }

    pub fn find(&self, kind: &'static str, name: &str) -> anyhow::Result<&Value> {
        let found = self.of_kind(kind).find(|object| object["metadata"]["name"] == name);
        found.with_context(|| format!("there is no {kind} {name}"))
    }
}

/// A string of an object; empty if it is absent.
pub fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// A list of an object; empty if it is absent.
pub fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

fn number<T: TryFrom<u64>>(value: &Value) -> anyhow::Result<T> {
    value.as_u64().and_then(|number| number.try_into().ok()).with_context(|| format!("bad number {value}"))
}

/// What a pod gets from its node.
pub struct Sandbox<'a> {
    /// The pod's own directory, which holds its `hosts` file.
    pub dir: &'a Path,
    /// Holds a directory for each persistent volume.
    pub volumes: &'a Path,
    pub ip: Ipv4Addr,
}

/// Prepares the pod's volumes, and returns what its container is started with.
pub fn container_spec(
    pod: &Value,
    objects: &Objects,
    image: &Image,
    sandbox: &Sandbox<'_>,
) -> anyhow::Result<ContainerSpec> {
    let (container, security) = (&pod["spec"]["containers"][0], &pod["spec"]["securityContext"]);
    let user = User {
        uid: number(&security["runAsUser"])?,
        gid: number(&security["runAsGroup"])?,
        fs_group: number(&security["fsGroup"])?,
    };
    ensure!(user.uid == image.user.uid, "the chart and the Containerfile name different users");
    let variables = variables(pod, container)?;
    let arguments = items(&container["args"]).iter().map(|argument| expand(text(argument), &variables));
    let command = image.entrypoint.iter().cloned().chain(arguments).collect();
    let mut mounts = image.files.clone();
    mounts.push(Mount::read_only(&sandbox.dir.join("hosts"), "/etc/hosts"));
    for mount in items(&container["volumeMounts"]) {
        let volume = items(&pod["spec"]["volumes"]).iter().find(|volume| volume["name"] == mount["name"]);
        let volume = volume.with_context(|| format!("no volume for {mount}"))?;
        mounts.push(mount_volume(volume, text(&mount["mountPath"]), objects, sandbox, user)?);
    }
    Ok(ContainerSpec { dir: sandbox.dir.to_owned(), ip: sandbox.ip, user, mounts, variables, command })
}

fn variables(pod: &Value, container: &Value) -> anyhow::Result<Vec<(String, String)>> {
    let mut variables = Vec::new();
    for variable in items(&container["env"]) {
        let value = match variable["valueFrom"]["fieldRef"]["fieldPath"].as_str() {
            Some(path) => field(pod, path)?.to_owned(),
            None => expand(text(&variable["value"]), &variables),
        };
        variables.push((text(&variable["name"]).to_owned(), value));
    }
    Ok(variables)
}

/// The Downward API.
fn field<'a>(pod: &'a Value, path: &str) -> anyhow::Result<&'a str> {
    match path.strip_prefix("metadata.labels['").and_then(|rest| rest.strip_suffix("']")) {
        Some(label) => Ok(text(&pod["metadata"]["labels"][label])),
        None if path == "metadata.name" => Ok(text(&pod["metadata"]["name"])),
        None => bail!("this suite does not know the field {path}"),
    }
}

fn expand(text: &str, variables: &[(String, String)]) -> String {
    variables.iter().fold(text.to_owned(), |text, (name, value)| text.replace(&format!("$({name})"), value))
}

fn mount_volume(
    volume: &Value,
    target: &str,
    objects: &Objects,
    sandbox: &Sandbox<'_>,
    user: User,
) -> anyhow::Result<Mount> {
    if let Some(claim) = volume["persistentVolumeClaim"]["claimName"].as_str() {
        // A claim that is created again is a new, empty volume.
        let claim = objects.find("PersistentVolumeClaim", claim)?;
        let dir = sandbox.volumes.join(text(&claim["metadata"]["uid"]));
        fs::create_dir_all(dir.join("lost+found"))?;
        give_to_group(&dir, user, 0o2775)?;
        return Ok(Mount::writable(&dir, target));
    }
    let is_secret = volume["secret"].is_object();
    let (source, object) = match is_secret {
        true => (&volume["secret"], objects.find("Secret", text(&volume["secret"]["secretName"]))?),
        false => (&volume["configMap"], objects.find("ConfigMap", text(&volume["configMap"]["name"]))?),
    };
    let dir = sandbox.dir.join(text(&volume["name"]));
    if dir.exists() {
        fs::remove_dir_all(&dir)?;
    }
    // The kubelet's layout: each name is a link into `..data`.
    fs::create_dir_all(dir.join("..data"))?;
    for (name, value) in object["data"].as_object().into_iter().flatten() {
        let content = if is_secret { BASE64_STANDARD.decode(text(value))? } else { text(value).into() };
        let file = Path::new("..data").join(name);
        fs::write(dir.join(&file), content)?;
        give_to_group(&dir.join(&file), user, number(&source["defaultMode"])?)?;
        symlink(file, dir.join(name))?;
    }
    Ok(Mount::read_only(&dir, target))
}

fn give_to_group(path: &Path, user: User, mode: u32) -> anyhow::Result<()> {
    chown(path, Some(0), Some(user.fs_group))?;
    Ok(fs::set_permissions(path, Permissions::from_mode(mode))?)
}

/// An `httpGet` probe.
pub struct Probe {
    address: SocketAddr,
    path: String,
    timeout: Duration,
    failure_threshold: u32,
    failures: u32,
}

impl Probe {
    /// The probe called `kind` of the pod at `ip`.
    pub fn of(pod: &Value, kind: &str, ip: Ipv4Addr) -> anyhow::Result<Probe> {
        let container = &pod["spec"]["containers"][0];
        let probe = &container[kind];
        let port = items(&container["ports"]).iter().find(|port| port["name"] == probe["httpGet"]["port"]);
        let port = port.with_context(|| format!("the {kind} names no port of the container"))?;
        Ok(Probe {
            address: SocketAddr::from((ip, number(&port["containerPort"])?)),
            path: text(&probe["httpGet"]["path"]).to_owned(),
            timeout: Duration::from_secs(number(&probe["timeoutSeconds"])?),
            failure_threshold: number(&probe["failureThreshold"])?,
            failures: 0,
        })
    }

    /// Calls it. `None` while it has failed fewer times in a row than its threshold.
    pub fn call(&mut self) -> Option<bool> {
        let passes = self.status_line().is_ok_and(|line| line.contains(" 200 "));
        self.failures = if passes { 0 } else { self.failures + 1 };
        (passes || self.failures >= self.failure_threshold).then_some(passes)
    }

    fn status_line(&self) -> std::io::Result<String> {
        let mut stream = TcpStream::connect_timeout(&self.address, self.timeout)?;
        stream.set_read_timeout(Some(self.timeout))?;
        write!(stream, "GET {} HTTP/1.1\r\nHost: {}\r\nConnection: close\r\n\r\n", self.path, self.address)?;
        let mut line = String::new();
        BufReader::new(stream).read_line(&mut line)?;
        Ok(line)
    }
}
