//! Laying a cluster out, and the flags that follow from that. They are etcd's, so real etcd starts on them too.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use tls::testing::{Authority, Wish};

use crate::tools::Althing;
use crate::{Cluster, Node, free_port, free_ports};

impl Cluster {
    /// Lays out `count` members of Althing on free ports, without starting them.
    pub fn plan(althing: &Althing, count: usize) -> anyhow::Result<Cluster> {
        Cluster::plan_at(althing, &free_ports(count)?)
    }

    /// The same on given client and peer ports.
    pub fn plan_at(althing: &Althing, ports: &[(u16, u16)]) -> anyhow::Result<Cluster> {
        let cluster = Cluster::lay_out(althing.binary.clone(), Some("serve"), ports)?;
        Ok(cluster.with_flags(&["--consensus", &althing.consensus.to_string()]))
    }

    /// Lays out members of real etcd, whose programs are in `binaries`.
    pub fn plan_etcd(binaries: &Path, ports: &[(u16, u16)]) -> anyhow::Result<Cluster> {
        Cluster::lay_out(binaries.join("etcd"), None, ports)
    }

    /// Adds flags for every member.
    pub fn with_flags(mut self, flags: &[impl AsRef<str>]) -> Cluster {
        self.flags.extend(flags.iter().map(|flag| flag.as_ref().to_owned()));
        self
    }

    /// Gives every member, later ones too, a `--listen` port for each of these keyspaces or services.
    pub fn with_ports(mut self, names: &[impl AsRef<str>]) -> anyhow::Result<Cluster> {
        for node in &mut self.nodes {
            for name in names {
                node.ports.insert(name.as_ref().to_owned(), free_port()?);
            }
        }
        Ok(self)
    }

    /// From the next start on, gives `auth=none` to each address of these ports that has no options. Without that, a login or a
    /// certificate, a port that speaks Redis' protocol refuses other machines.
    pub fn open_ports(&mut self, names: &[&'static str]) {
        self.nodes.iter_mut().for_each(|node| node.open_ports = names.to_vec());
    }

    /// Puts the members into these zones, in order.
    pub fn with_zones(mut self, zones: &[&str]) -> Cluster {
        self.nodes.iter_mut().zip(zones).for_each(|(node, zone)| node.flags.push(format!("--zone={zone}")));
        self
    }

    /// With an authority every port uses TLS, and members and clients show its certificates.
    pub fn secured(mut self, authority: Option<Arc<Authority>>) -> Cluster {
        self.authority = authority;
        self
    }

    /// Lays out a member that will join the others, and returns its index. On the ports of a member that is gone, it takes over that
    /// member's `--listen` ports too.
    pub fn plan_joiner(&mut self, ports: (u16, u16)) -> anyhow::Result<usize> {
        let mut node = Node::new(self.nodes.len(), self.dir(), ports);
        node.joins = true;
        node.open_ports.clone_from(&self.nodes[0].open_ports);
        node.ports = match self.nodes.iter().find(|old| old.has_place_of(&node)) {
            Some(old) => old.ports.clone(),
            None => {
                let names = self.nodes[0].ports.keys();
                names.map(|name| Ok((name.clone(), free_port()?))).collect::<anyhow::Result<_>>()?
            }
        };
        self.nodes.push(node);
        Ok(self.nodes.len() - 1)
    }

    /// The URL at which peers reach a member.
    pub fn peer_url(&self, index: usize) -> String {
        format!("{}://{}:{}", self.peer_scheme(), self.nodes[index].peer_host, self.nodes[index].peer_port)
    }

    /// The arguments that a member is started with.
    pub fn flags(&self, index: usize) -> Vec<String> {
        let node = &self.nodes[index];
        let mut flags: Vec<String> = self.subcommand.iter().map(ToString::to_string).collect();
        for (flag, value) in [
            ("--name", node.name.clone()),
            ("--data-dir", node.data_dir.display().to_string()),
            ("--listen-client-urls", self.url("default", index)),
            ("--advertise-client-urls", self.url("default", index)),
            ("--listen-peer-urls", format!("{}://{}:{}", self.peer_scheme(), node.ip, node.peer_port)),
            ("--initial-advertise-peer-urls", self.peer_url(index)),
            ("--initial-cluster", self.initial_cluster(index)),
            ("--initial-cluster-state", if node.joins { "existing" } else { "new" }.to_owned()),
        ] {
            flags.extend([flag.to_owned(), value]);
        }
        let scheme = if self.authority.is_some() { "tls://" } else { "" };
        flags.extend(node.ports.keys().map(|name| format!("--listen={name}={scheme}{}", node.address(name))));
        if let Some(authority) = &self.authority {
            let shown = authority.options(&node.name, Wish::default());
            for (flag, file) in [
                ("cert-file", shown.cert_file),
                ("key-file", shown.key_file),
                ("trusted-ca-file", shown.trusted_ca_file),
            ] {
                let file = file.unwrap_or_default().display().to_string();
                flags.extend([format!("--{flag}"), file.clone(), format!("--peer-{flag}"), file]);
            }
        }
        flags.extend(self.flags.iter().chain(&node.flags).cloned());
        for flag in flags.iter_mut().filter(|flag| !flag.contains('?')) {
            if node.open_ports.iter().any(|name| flag.starts_with(&format!("--listen={name}="))) {
                flag.push_str("?auth=none");
            }
        }
        flags
    }

    pub(crate) fn scheme(&self) -> &'static str {
        if self.authority.is_some() { "https" } else { "http" }
    }

    fn peer_scheme(&self) -> &'static str {
        if self.flags.iter().any(|flag| flag == "--peer-auto-tls") { "https" } else { self.scheme() }
    }

    /// The initial members, and all that joined up to this one, except those that a later one has replaced.
    fn initial_cluster(&self, index: usize) -> String {
        let known = &self.nodes[..self.initial_count.max(index + 1)];
        let is_current = |place: &usize| !known[place + 1..].iter().any(|it| it.has_place_of(&known[*place]));
        let member = |place: usize| format!("{}={}", known[place].name, self.peer_url(place));
        (0..known.len()).filter(is_current).map(member).collect::<Vec<_>>().join(",")
    }

    fn lay_out(
        binary: PathBuf,
        subcommand: Option<&'static str>,
        ports: &[(u16, u16)],
    ) -> anyhow::Result<Cluster> {
        let dir = tempfile::Builder::new().prefix("althing-e2e-").tempdir()?;
        Ok(Cluster {
            nodes: ports
                .iter()
                .enumerate()
                .map(|(index, ports)| Node::new(index, dir.path(), *ports))
                .collect(),
            initial_count: ports.len(),
            program: binary.clone(),
            binary,
            subcommand,
            flags: Vec::new(),
            authority: None,
            dir,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replacement_has_the_ports_of_the_old_member_and_does_not_name_it() {
        let cluster = Cluster::plan_etcd(Path::new("/"), &[(1, 2), (3, 4)]).unwrap();
        let mut cluster = cluster.with_ports(&["events"]).unwrap();
        let [replacement, third] = [(1, 2), (5, 6)].map(|ports| cluster.plan_joiner(ports).unwrap());
        assert_eq!(cluster.port("events", replacement), cluster.port("events", 0));
        assert_ne!(cluster.port("events", third), cluster.port("events", 0));
        assert_eq!(cluster.initial_cluster(0), "n1=http://127.0.0.1:2,n2=http://127.0.0.1:4");
        assert_eq!(cluster.initial_cluster(replacement), "n2=http://127.0.0.1:4,n3=http://127.0.0.1:2");
    }
}
