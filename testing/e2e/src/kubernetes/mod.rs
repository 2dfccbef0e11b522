//! Kubernetes, which keeps everything that it knows in etcd, on Althing: the real API server, controllers and scheduler.
//!
//! ```text
//!   kubectl ──▶ kube-apiserver ──▶ three members, in secret ◀── killed, one after the other
//!                 ▲        ▲
//!    kube-controller-manager  kube-scheduler       pods are given to a node that exists on paper
//! ```

mod control_plane;

use std::path::Path;
use std::process::Command;
use std::sync::Arc;

use anyhow::{Context, ensure};
use cluster::tools::{self, Althing};
use cluster::wait::{PATIENCE, until};
use cluster::{Cluster, free_ports};
use rustix::process::Signal;
use serde_json::Value;
use tls::testing::{Authority, Wish};

use control_plane::ControlPlane;

/// Pods of `shop.yaml`, and how many there are later.
const PODS: usize = 100;
const MORE_PODS: usize = 200;

/// Where Kubernetes keeps what.
#[derive(clap::Args)]
pub struct KubernetesOptions {
    /// Keep the events in a second keyspace, with `--etcd-servers-overrides`.
    #[arg(long)]
    events_keyspace: bool,
}

/// Has a control plane do its work, and prints what came of it.
///
/// # Errors
/// A claim does not hold, or Kubernetes cannot be had.
pub fn run(althing: &Althing, options: &KubernetesOptions) -> anyhow::Result<()> {
    let binaries = tools::kubernetes()?;
    let authority = Arc::new(Authority::new());
    let ports = free_ports(2 * althing.nodes())?;
    let (ports, event_ports) = ports.split_at(althing.nodes());
    let mut cluster = Cluster::plan_at(althing, ports)?;
    let mut event_servers = Vec::new();
    for (node, (port, _)) in cluster.nodes.iter_mut().zip(event_ports).filter(|_| options.events_keyspace) {
        node.flags.push(format!("--listen=events=tls://127.0.0.1:{port}"));
        event_servers.push(format!("https://127.0.0.1:{port}"));
    }
    let mut cluster = cluster.secured(Some(authority.clone())).started()?;
    let certificates = tools::etcdctl_certificates(&authority.options("reader", Wish::default()));
    let client = |program: &Path, endpoints: &str, arguments: &[&str]| {
        tools::run(
            Command::new(program).envs(certificates.clone()).args(["--endpoints", endpoints]).args(arguments),
        )
    };
    let (etcdctl, endpoints) = (tools::etcd()?.join("etcdctl"), cluster.endpoints());
    let keys_at =
        |endpoints: &str| client(&etcdctl, endpoints, &["get", "/registry/", "--prefix", "--keys-only"]);
    let mut server_flags = Vec::new();
    if options.events_keyspace {
        client(&althing.binary, &endpoints, &["keyspace", "create", "events", "--consensus", "zab"])?;
        server_flags.push(("etcd-servers-overrides", format!("/events#{}", event_servers.join(";"))));
    }
    let plane = ControlPlane::start(&binaries, &cluster, server_flags, &authority)?;
    let version = plane.kubectl(&["version", "--output=json"])?;
    let version: Value = serde_json::from_str(&version)?;
    println!("Kubernetes {} is ready", version["serverVersion"]["gitVersion"].as_str().unwrap_or_default());

    let oldest = first_page(&plane)?;
    for manifest in ["node.yaml", "shop.yaml"] {
        let manifest = tools::scripts_dir().join("kubernetes").join(manifest).display().to_string();
        plane.kubectl(&["create", "--filename", &manifest])?;
    }
    until("every pod has a node", || Ok(placed(&plane)? == PODS))?;
    println!("{PODS} pods of a deployment have a node");

    plane.kubectl(&["scale", "deployment/web", "--namespace=shop", &format!("--replicas={MORE_PODS}")])?;
    for node in 0..cluster.nodes.len() {
        cluster.stop(node, Signal::KILL)?;
        cluster.spawn(node)?;
        cluster.wait_until_serving(node)?;
    }
    until("every pod has a node", || Ok(placed(&plane)? == MORE_PODS))?;
    println!("{} more, while each member was killed and started again", MORE_PODS - PODS);

    let paged = plane.kubectl(&["get", "pods", "--namespace=shop", "--output=name", "--chunk-size=50"])?;
    let whole = plane.kubectl(&["get", "pods", "--namespace=shop", "--output=name", "--chunk-size=0"])?;
    ensure!(
        paged.lines().count() == MORE_PODS && paged == whole,
        "pages hold something else than the whole list"
    );
    println!("a list in pages is the list");

    if options.events_keyspace {
        check_events_apart(&keys_at(&endpoints)?, &keys_at(&event_servers.join(","))?)?;
        let listed = plane.kubectl(&["get", "events", "--namespace=shop", "--output=name"])?;
        ensure!(listed.lines().count() >= PODS, "kubectl lists too few events:\n{listed}");
    }

    until("history is compacted", || is_expired(&plane, &oldest))?;
    println!("history is compacted: a list from the beginning cannot be gone on with");

    plane.kubectl(&["delete", "namespace", "shop", &format!("--timeout={}s", PATIENCE.as_secs())])?;
    let keys = keys_at(&endpoints)?;
    ensure!(keys.contains("/registry/namespaces/default"), "Kubernetes keeps its keys elsewhere:\n{keys}");
    let left: Vec<&str> = keys.lines().filter(|key| key.contains("/shop")).collect();
    ensure!(left.is_empty(), "a namespace is gone, and these are left: {left:?}");
    println!("a namespace is deleted, and no key of it is left");
    Ok(())
}

/// Checks that the keyspace `events` has all events, and nothing else.
fn check_events_apart(in_default: &str, in_events: &str) -> anyhow::Result<()> {
    const EVENTS: &str = "/registry/events/";
    ensure!(!in_default.contains(EVENTS), "the default keyspace holds events");
    let (events, others): (Vec<_>, Vec<_>) =
        in_events.split_whitespace().partition(|key| key.starts_with(EVENTS));
    ensure!(
        events.len() >= PODS && others.is_empty(),
        "{} events, and these other keys: {others:?}",
        events.len()
    );
    println!("{} events are in their own keyspace, and none in the default one", events.len());
    Ok(())
}

/// How many pods have a node.
fn placed(plane: &ControlPlane) -> anyhow::Result<usize> {
    let pods: Value =
        serde_json::from_str(&plane.kubectl(&["get", "pods", "--namespace=shop", "--output=json"])?)?;
    let pods = pods["items"].as_array().context("no list of pods")?;
    Ok(pods.iter().filter(|pod| pod["spec"]["nodeName"] == "paper").count())
}

/// Begins a list, and returns where its second page is.
fn first_page(plane: &ControlPlane) -> anyhow::Result<String> {
    let page: Value =
        serde_json::from_str(&plane.kubectl(&["get", "--raw", "/api/v1/namespaces?limit=1"])?)?;
    let next = page["metadata"]["continue"].as_str().context("a list of one page")?;
    Ok(format!("/api/v1/namespaces?limit=1&continue={next}"))
}

/// Whether a page is refused because it is older than the history that is kept.
fn is_expired(plane: &ControlPlane, page: &str) -> anyhow::Result<bool> {
    match plane.kubectl(&["get", "--raw", page]) {
        Ok(_) => Ok(false),
        Err(error) if format!("{error:#}").contains("too old") => Ok(true),
        Err(error) => Err(error),
    }
}
