//! A Kubernetes control plane, with nodes and volumes that exist only as API objects.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use cluster::Cluster;
use cluster::tools::Althing;
use serde_json::{Value, json};
use tls::testing::Authority;

use super::container::BRIDGE_IP;
use crate::kubernetes::control_plane::{ControlPlane, ExtraFlags};

/// The label that names the zone of a node, and of its pods.
pub const ZONE_LABEL: &str = "topology.kubernetes.io/zone";

const NODES: usize = 6;
const ZONES: [&str; 3] = ["zone-a", "zone-b", "zone-c"];
const VOLUMES: usize = 12;

/// Not the controller of nodes, which would declare them dead.
const CONTROLLERS: &str = "statefulset,endpointslice,disruption,serviceaccount,garbagecollector,\
                           persistentvolume-binder,pvc-protection";

/// The running control plane.
pub struct Kubernetes {
    plane: ControlPlane,
    /// Where it keeps its objects.
    store: Cluster,
}

impl Kubernetes {
    pub fn start(althing: &Althing, binaries: &Path) -> anyhow::Result<Kubernetes> {
        let authority = Arc::new(Authority::new());
        let store = Cluster::plan(althing, 1)?.secured(Some(authority.clone())).started()?;
        // On a busy machine they would lose their lease and exit, and nothing here restarts them.
        let no_lease = ("leader-elect", "false".to_owned());
        let extra = ExtraFlags {
            server: vec![
                ("advertise-address", BRIDGE_IP.to_string()),
                ("disable-admission-plugins", "TaintNodesByCondition".to_owned()),
                // On by default from Kubernetes 1.35.
                ("feature-gates", "PodTopologyLabelsAdmission=true".to_owned()),
            ],
            controllers: vec![("controllers", CONTROLLERS.to_owned()), no_lease.clone()],
            scheduler: vec![no_lease],
        };
        let plane = ControlPlane::start(binaries, &store, extra, &authority)?;
        let kubernetes = Kubernetes { plane, store };
        let items: Vec<Value> = (0..NODES).map(node).chain((0..VOLUMES).map(volume)).collect();
        kubernetes.create(&json!({ "apiVersion": "v1", "kind": "List", "items": items }))?;
        Ok(kubernetes)
    }

    pub fn kubectl(&self, arguments: &[&str]) -> anyhow::Result<String> {
        self.plane.kubectl(arguments)
    }

    pub fn kubeconfig(&self) -> PathBuf {
        self.plane.kubeconfig()
    }

    /// Creates a namespace that admits only pods that meet the `restricted` Pod Security Standard.
    pub fn create_namespace(&self, name: &str) -> anyhow::Result<()> {
        let labels = json!({ "pod-security.kubernetes.io/enforce": "restricted" });
        self.create(&json!({ "apiVersion": "v1", "kind": "Namespace", "metadata": { "name": name, "labels": labels } }))
    }

    /// Runs kubectl with a file that holds `manifest` as its last argument.
    pub fn kubectl_with(&self, arguments: &[&str], manifest: &str) -> anyhow::Result<String> {
        let file = self.store.dir().join("manifest");
        fs::write(&file, manifest)?;
        self.kubectl(&[arguments, &["--filename", &file.display().to_string()]].concat())
    }

    fn create(&self, object: &Value) -> anyhow::Result<()> {
        self.kubectl_with(&["create"], &object.to_string()).map(drop)
    }
}

fn node(index: usize) -> Value {
    let name = format!("node-{index}");
    let capacity = json!({ "cpu": "8", "memory": "32Gi", "pods": "10" });
    json!({
        "apiVersion": "v1",
        "kind": "Node",
        "metadata": {
            "name": name,
            "labels": { "kubernetes.io/hostname": name, ZONE_LABEL: ZONES[index % ZONES.len()] },
        },
        "status": { "capacity": capacity, "allocatable": capacity },
    })
}

/// Nothing mounts its path: the kubelet's stand-in gives each volume a temporary directory.
fn volume(index: usize) -> Value {
    json!({
        "apiVersion": "v1",
        "kind": "PersistentVolume",
        "metadata": { "name": format!("volume-{index}") },
        "spec": {
            "capacity": { "storage": "100Gi" },
            "accessModes": ["ReadWriteOnce"],
            "hostPath": { "path": format!("/volumes/{index}") },
        },
    })
}
