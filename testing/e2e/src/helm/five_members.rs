//! Five members without TLS bootstrap, and take a sixth, which is a learner of group 0.

use anyhow::ensure;

use super::chart::Helm;
use super::control_plane::Kubernetes;
use super::image::Image;
use super::kubelet::Kubelet;
use super::release::{MARKER, Release};

const NAMESPACE: &str = "five";

/// As in `five.yaml`. They override the pods' labels.
const ZONES: [&str; 6] = ["east", "west", "north", "east", "west", "north"];

pub fn run(helm: &Helm<'_>, kubernetes: &Kubernetes, image: &Image) -> anyhow::Result<()> {
    kubernetes.create_namespace(NAMESPACE)?;
    let kubelet = Kubelet::new(kubernetes, image, NAMESPACE)?;
    let mut release = Release::install(helm, kubelet, "five.yaml", Vec::new())?;
    release.wait_until_ready(5)?;
    release.etcdctl(2379, &format!("put greeting {MARKER}"))?;
    // This also shows that the search can find what the encrypted volumes must not hold.
    ensure!(release.volumes_hold_marker()?, "the data is not on the volumes");
    println!("five members without TLS bootstrap, and keep their data on the volumes");

    release.althing("keyspace create events --replicas 3")?;
    release.grow()?;
    release.check_zones(&ZONES.map(str::to_owned))?;
    println!("a sixth joins and becomes ready; all are in the zones that the values name");
    Ok(())
}
