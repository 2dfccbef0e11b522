//! Which nodes a development cluster has: names, ports, directories; checked before anything is started.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use api_types::backup::status::DEVELOPMENT_TOKEN;
use consensus_dispatch::ProtocolName;
use report::escape::shell_word;
use report::failure::Failure;
use report::output;
use serde::{Deserialize, Serialize};

use super::options::Options;
use super::ports::{self, NamedPort};
use super::reservation::Reservation;

/// Between the second and every further node's ports, as in etcd's Procfile: 2379, 22379, 32379.
const PORT_STEP: u32 = 10_000;
/// Says in the data directory what cluster it holds.
const SHAPE_FILE: &str = "cluster.json";
const PORT_RETRY_DELAY: Duration = Duration::from_millis(500);

/// A development cluster as it will be started.
#[derive(Debug)]
pub struct Plan {
    /// Where everything is kept.
    pub dir: PathBuf,
    /// The protocol that they run.
    pub consensus: ProtocolName,
    /// The nodes, in order.
    pub nodes: Vec<NodePlan>,
    /// The ports of keyspaces and built-in services.
    pub named_ports: Vec<NamedPort>,
    /// The nodes are in these zones by turns.
    zones: Vec<String>,
    /// Kept for the whole run, so that a node finds its ports free when it restarts.
    reservations: Vec<Reservation>,
}

/// One node of it.
#[derive(Clone, Debug)]
pub struct NodePlan {
    /// `n1`, `n2`, …
    pub name: String,
    /// Where clients reach it.
    pub client_port: u16,
    /// Where the other nodes reach it.
    pub peer_port: u16,
    /// Its data.
    pub data_dir: PathBuf,
    /// What it prints.
    pub log: PathBuf,
}

/// What must not change between two runs on the same data, because the members know each other by it.
#[derive(Debug, Serialize, Deserialize)]
struct Shape {
    nodes: u16,
    base_port: u16,
    /// Older files have none: there was only one.
    #[serde(default = "raft")]
    consensus: String,
    /// As the list of members has them. Older files have none: the ports follow from `base_port`.
    #[serde(default)]
    peer_ports: Vec<u16>,
}

fn raft() -> String {
    ProtocolName::Raft.to_string()
}

impl Plan {
    /// `3 nodes`.
    pub fn count(&self) -> String {
        match self.nodes.len() {
            1 => "1 node".to_owned(),
            count => format!("{count} nodes"),
        }
    }

    /// Lays the cluster out in `dir`.
    ///
    /// # Errors
    /// Ports beyond 65535, or more nodes than fit.
    pub fn new(options: &Options, dir: PathBuf) -> Result<Plan, Failure> {
        let count = options.nodes.unwrap_or_else(|| options.consensus.nodes().into());
        let nodes = (0..count).map(|index| node(options.base_port, index, &dir)).collect::<Option<Vec<_>>>();
        let Some(nodes) = nodes else {
            let what = format!(
                "{} nodes from port {} need ports up to {}, beyond 65535",
                count,
                options.base_port,
                client_port(options.base_port, count - 1) + 1,
            );
            return Err(Failure::new(what).next("althing dev --nodes 3 --base-port 2379"));
        };
        Ok(Plan {
            dir,
            consensus: options.consensus,
            nodes,
            named_ports: Vec::new(),
            zones: options.zones.clone(),
            reservations: Vec::new(),
        })
    }

    /// Whether the cluster can have keyspaces other than `default`.
    pub fn has_keyspaces(&self) -> bool {
        self.consensus != ProtocolName::Pbft
    }

    /// Takes the ports of `--listen` and of the built-in services, and warns about each that is not free.
    ///
    /// # Errors
    /// `--listen` is given for a cluster that cannot have keyspaces.
    pub fn choose_named_ports(&mut self, options: &Options) -> Result<(), Failure> {
        if !self.has_keyspaces() {
            let refusal = Failure::new(keyspaces::KeyspaceError::Byzantine).next("leave out --listen");
            return if options.listen.is_empty() { Ok(()) } else { Err(refusal) };
        }
        let nodes = u16::try_from(self.nodes.len()).unwrap_or(u16::MAX);
        let (chosen, notes) =
            ports::choose(&options.listen, options.base_port, nodes, &mut self.reservations);
        notes.iter().for_each(output::warning);
        self.named_ports = chosen;
        Ok(())
    }

    /// Returns whether the directory holds this cluster already, and takes over its peer ports.
    ///
    /// # Errors
    /// It cannot be read, or holds a cluster of another shape.
    pub fn load_shape(&mut self, options: &Options) -> Result<bool, Failure> {
        let stored = match fs::read(self.dir.join(SHAPE_FILE)) {
            Ok(bytes) => self.check_shape(&self.shape(options), &bytes)?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
            Err(error) => return Err(self.unusable_dir(&error)),
        };
        for (node, port) in self.nodes.iter_mut().zip(stored.peer_ports) {
            node.peer_port = port;
        }
        Ok(true)
    }

    /// Makes the directory if it is new, and records the cluster's shape in it.
    ///
    /// # Errors
    /// It cannot be written.
    pub fn store_shape(&self, options: &Options) -> Result<(), Failure> {
        let text = serde_json::json!(self.shape(options)).to_string();
        fs::create_dir_all(&self.dir)
            .and_then(|()| fs::write(self.dir.join(SHAPE_FILE), text))
            .map_err(|error| self.unusable_dir(&error))
    }

    fn shape(&self, options: &Options) -> Shape {
        Shape {
            nodes: u16::try_from(self.nodes.len()).unwrap_or(u16::MAX),
            base_port: options.base_port,
            consensus: self.consensus.to_string(),
            peer_ports: self.nodes.iter().map(|node| node.peer_port).collect(),
        }
    }

    fn unusable_dir(&self, error: &io::Error) -> Failure {
        Failure::new(format_args!("cannot use {}: {error}", self.dir.display()))
            .next("althing dev --data-dir DIR, with a writable directory")
    }

    fn check_shape(&self, wanted: &Shape, found: &[u8]) -> Result<Shape, Failure> {
        let dir = self.dir.display();
        let found: Shape = serde_json::from_slice(found).map_err(|error| {
            Failure::new(format_args!("{dir}/{SHAPE_FILE} is damaged: {error}"))
                .next(format_args!("rm -r -- {}   # deletes the cluster's data", shell_word(&dir)))
        })?;
        if found.nodes == wanted.nodes
            && found.base_port == wanted.base_port
            && found.consensus == wanted.consensus
        {
            return Ok(found);
        }
        let Shape { nodes, base_port, consensus, .. } = found;
        Err(Failure::new(format_args!(
            "{dir} holds a cluster of {nodes} nodes from port {base_port} that run {consensus}, not {} from port {} \
             that run {}",
            wanted.nodes, wanted.base_port, wanted.consensus
        ))
        .next(format_args!(
            "althing dev --nodes {nodes} --base-port {base_port} --consensus {consensus}, or another --data-dir"
        )))
    }

    /// Reserves the nodes' ports. A port that an outgoing connection holds is replaced by a free one.
    ///
    /// In a stored cluster, a node with a new peer port dials the others and tells them. Two such nodes would not find each other,
    /// so this waits until at most one peer port is held.
    ///
    /// # Errors
    /// Another program listens on one of the ports.
    pub fn reserve_ports(&mut self, is_stored: bool) -> Result<(), Failure> {
        self.reserve_ports_with(is_stored, &mut || std::thread::sleep(PORT_RETRY_DELAY))
    }

    /// Calls `wait` between attempts.
    fn reserve_ports_with(&mut self, is_stored: bool, wait: &mut dyn FnMut()) -> Result<(), Failure> {
        let mut held = self.reserve_free_ports()?;
        let must_wait = |nodes: &[NodePlan], held: &[u16]| {
            is_stored && nodes.iter().filter(|node| held.contains(&node.peer_port)).count() > 1
        };
        if must_wait(&self.nodes, &held) {
            output::warning(format_args!(
                "outgoing connections hold the ports {held:?}: waiting for them to end"
            ));
        }
        while must_wait(&self.nodes, &held) {
            wait();
            held = self.reserve_free_ports()?;
        }
        for NodePlan { name, client_port, peer_port, .. } in &mut self.nodes {
            for port in [client_port, peer_port].into_iter().filter(|port| held.contains(port)) {
                let free = Reservation::new(0).map_err(|error| {
                    Failure::new(format_args!("cannot find a free port for {name}: {error}"))
                })?;
                output::warning(format_args!(
                    "an outgoing connection holds port {port}: {name} uses {} instead",
                    free.port
                ));
                *port = free.port;
                self.reservations.push(free);
            }
        }
        Ok(())
    }

    /// Returns the ports that connections hold.
    fn reserve_free_ports(&mut self) -> Result<Vec<u16>, Failure> {
        let mut reservations = Vec::new();
        let mut held = Vec::new();
        for node in &self.nodes {
            for (port, whom) in [(node.client_port, "clients"), (node.peer_port, "peers")] {
                match Reservation::unless_connected(port) {
                    Ok(Some(reservation)) => reservations.push(reservation),
                    Ok(None) => held.push(port),
                    Err(error) => return Err(unusable_port(port, &node.name, whom, &error)),
                }
            }
        }
        self.reservations = reservations;
        Ok(held)
    }

    /// `n1=http://127.0.0.1:2380,…`, for `--initial-cluster`.
    pub fn initial_cluster(&self) -> String {
        let member = |node: &NodePlan| format!("{}={}", node.name, node.peer_url());
        self.nodes.iter().map(member).collect::<Vec<_>>().join(",")
    }

    /// `127.0.0.1:2379,…`, for `--endpoints`.
    pub fn endpoints(&self) -> String {
        self.nodes.iter().map(NodePlan::endpoint).collect::<Vec<_>>().join(",")
    }
}

impl NodePlan {
    /// Where clients reach it.
    pub fn endpoint(&self) -> String {
        format!("127.0.0.1:{}", self.client_port)
    }

    /// Where the other nodes reach it.
    pub fn peer_url(&self) -> String {
        format!("http://127.0.0.1:{}", self.peer_port)
    }

    /// The arguments of its `serve`, in the cluster that `plan` describes.
    pub fn arguments(&self, plan: &Plan) -> Vec<String> {
        let client_url = format!("http://{}", self.endpoint());
        let pairs = [
            ("--name", self.name.clone()),
            ("--data-dir", self.data_dir.display().to_string()),
            ("--listen-client-urls", client_url.clone()),
            ("--advertise-client-urls", client_url),
            ("--listen-peer-urls", self.peer_url()),
            ("--initial-advertise-peer-urls", self.peer_url()),
            // A node gets another peer port if its own is taken.
            ("--moved-to", self.peer_url()),
            ("--initial-cluster", plan.initial_cluster()),
            ("--initial-cluster-token", DEVELOPMENT_TOKEN.to_owned()),
            ("--allow-outbound", "127.0.0.0/8,::1".to_owned()),
            ("--consensus", plan.consensus.to_string()),
        ];
        let index = plan.nodes.iter().position(|node| node.name == self.name).unwrap_or_default();
        let named = plan.named_ports.iter().map(|port| ("--listen", port.argument(index)));
        let zone = plan.zones.iter().cycle().nth(index).map(|zone| ("--zone", zone.clone()));
        let flags =
            pairs.into_iter().chain(named).chain(zone).flat_map(|(flag, value)| [flag.to_owned(), value]);
        ["serve".to_owned(), "--stop-with-stdin".to_owned()].into_iter().chain(flags).collect()
    }
}

fn unusable_port(port: u16, name: &str, whom: &str, error: &io::Error) -> Failure {
    let why = match error.kind() {
        io::ErrorKind::AddrInUse => "is in use by another program".to_owned(),
        _ => format!("cannot be used: {error}"),
    };
    Failure::new(format_args!("port {port}, where {name} listens for its {whom}, {why}")).next(
        "stop that program (an etcd, or another `althing dev`?), or: \
         althing dev --base-port 12379 --data-dir althing-dev-2",
    )
}

fn node(base_port: u16, index: u16, dir: &Path) -> Option<NodePlan> {
    let client_port = client_port(base_port, index);
    let name = format!("n{}", index + 1);
    Some(NodePlan {
        client_port: u16::try_from(client_port).ok()?,
        peer_port: u16::try_from(client_port + 1).ok()?,
        data_dir: dir.join(&name),
        log: dir.join(format!("{name}.log")),
        name,
    })
}

fn client_port(base_port: u16, index: u16) -> u32 {
    let steps = if index == 0 { 0 } else { u32::from(index) + 1 };
    u32::from(base_port) + steps * PORT_STEP
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use tokio::net::TcpSocket;

    use super::*;

    fn options(nodes: u16, base_port: u16) -> Options {
        let consensus = ProtocolName::Raft;
        Options {
            nodes: Some(nodes),
            consensus,
            base_port,
            data_dir: None,
            listen: Vec::new(),
            zones: Vec::new(),
            restarts: true,
            demo: false,
        }
    }

    #[test]
    fn three_nodes_listen_where_etcds_procfile_puts_them() {
        let plan = Plan::new(&options(3, 2379), "d".into()).unwrap();
        assert_eq!(plan.endpoints(), "127.0.0.1:2379,127.0.0.1:22379,127.0.0.1:32379");
        let members = "n1=http://127.0.0.1:2380,n2=http://127.0.0.1:22380,n3=http://127.0.0.1:32380";
        assert_eq!(plan.initial_cluster(), members);
    }

    #[test]
    fn there_are_as_many_nodes_as_survive_one_fault() {
        let nodes = |consensus| {
            let options = Options { nodes: None, consensus, ..options(3, 2379) };
            Plan::new(&options, "d".into()).unwrap().nodes.len()
        };
        assert_eq!((nodes(ProtocolName::Raft), nodes(ProtocolName::Pbft)), (3, 4));
    }

    #[test]
    fn ports_beyond_the_last_are_refused() {
        let why = Plan::new(&options(3, 40_000), "d".into()).unwrap_err().to_string();
        assert!(why.contains("need ports up to 70001"), "{why}");
    }

    #[test]
    fn a_directory_keeps_its_clusters_shape() {
        let dir = tempfile::tempdir().unwrap();
        let claim = |nodes, port| {
            let options = options(nodes, port);
            Plan::new(&options, dir.path().to_owned()).unwrap().load_shape(&options)
        };
        assert!(!claim(3, 2379).unwrap());
        let first = options(3, 2379);
        Plan::new(&first, dir.path().to_owned()).unwrap().store_shape(&first).unwrap();
        assert!(claim(3, 2379).unwrap());
        let why = claim(5, 2379).unwrap_err().to_string();
        assert!(why.contains("holds a cluster of 3 nodes from port 2379 that run raft"), "{why}");
    }

    #[test]
    fn a_directory_keeps_its_clusters_protocol_and_an_old_one_is_rafts() {
        let dir = tempfile::tempdir().unwrap();
        let options = options(3, 2379);
        let mut plan = Plan::new(&options, dir.path().to_owned()).unwrap();
        fs::write(dir.path().join(SHAPE_FILE), r#"{"nodes":3,"base_port":2379}"#).unwrap();
        plan.load_shape(&options).unwrap();
        fs::write(dir.path().join(SHAPE_FILE), r#"{"nodes":3,"base_port":2379,"consensus":"other"}"#)
            .unwrap();
        let why = plan.load_shape(&options).unwrap_err().to_string();
        assert!(why.contains("that run other, not 3 from port 2379 that run raft"), "{why}");
    }

    #[test]
    fn a_cluster_survives_one_fault_unless_told_otherwise() {
        let options = Options { nodes: None, ..options(1, 2379) };
        assert_eq!(Plan::new(&options, "d".into()).unwrap().nodes.len(), 3);
    }

    /// A socket without `SO_REUSEADDR`, like that of an outgoing connection.
    fn hold(port: u16) -> io::Result<TcpSocket> {
        let socket = TcpSocket::new_v4()?;
        socket.bind(([127, 0, 0, 1], port).into())?;
        Ok(socket)
    }

    #[test]
    #[cfg_attr(not(target_os = "linux"), ignore = "only Linux reserves ports and lists their listeners")]
    fn held_ports_are_replaced_and_the_new_ones_stay_reserved_while_a_node_is_down() {
        let held = [hold(0).unwrap(), hold(0).unwrap()];
        let mut plan = Plan::new(&options(1, 1), "d".into()).unwrap();
        plan.nodes[0].client_port = held[0].local_addr().unwrap().port();
        plan.nodes[0].peer_port = held[1].local_addr().unwrap().port();
        plan.reserve_ports(false).unwrap();
        for port in [plan.nodes[0].client_port, plan.nodes[0].peer_port] {
            for _ in 0..2 {
                assert_eq!(hold(port).unwrap_err().kind(), io::ErrorKind::AddrInUse);
                drop(TcpListener::bind(("127.0.0.1", port)).unwrap());
            }
        }
    }

    #[test]
    #[cfg_attr(not(target_os = "linux"), ignore = "only Linux reserves ports and lists their listeners")]
    fn a_stored_cluster_moves_only_one_peer_port() {
        let held = [hold(0).unwrap(), hold(0).unwrap()];
        let ports = held.each_ref().map(|socket| socket.local_addr().unwrap().port());
        let mut plan = Plan::new(&options(2, 1), "d".into()).unwrap();
        for (node, port) in plan.nodes.iter_mut().zip(ports) {
            node.client_port = 0;
            node.peer_port = port;
        }
        let [brief, _lasting] = held;
        let mut brief = Some(brief);
        plan.reserve_ports_with(true, &mut || brief = None).unwrap();
        assert!(brief.is_none(), "it has not waited");
        assert_eq!(plan.nodes[0].peer_port, ports[0]);
        assert_ne!(plan.nodes[1].peer_port, ports[1]);
    }

    #[test]
    fn a_port_in_use_is_named_with_what_it_is_for() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        let mut plan = Plan::new(&options(1, port), "d".into()).unwrap();
        let why = plan.reserve_ports(false).unwrap_err().to_string();
        assert!(why.contains(&format!("port {port}, where n1 listens for its clients, is in use")), "{why}");
    }
}
