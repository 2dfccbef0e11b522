//! This member's replica of one keyspace, from start to stop.

use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::Arc;
use std::thread::JoinHandle;

use anti_entropy::{Config, Member, Node, Ring};
use keyspaces::{Catalog, GroupId, Keyspace, Keyspaces};
use node::{InvariantRecord, MemberInfo};
use rpc::Registration;
use sim_hooks::knob;
use storage::Identity;
use tokio::task::JoinSet;
use types::{BrokenInvariant, NodeId};

use crate::core_thread::{Clock, CoreThread, Input};
use crate::error::{Fault, FaultCell};
use crate::links::{self, Links, Receivers};
use crate::options::Options;
use crate::questions::{LIST, RING_DIGEST, Respondent};
use crate::store::{Shared, Store};
use crate::wal::Wal;
use crate::{directory, drain};

/// Inputs that may wait for the core. Beyond them clients and peers are slowed down.
const INPUTS_MAX: usize = 8192;

knob! {
    /// A set or a hash with more bytes is stored member by member.
    const SPLIT_BYTES: u64 = anti_entropy::SPLIT_BYTES, simulated: 0..=256;
}

/// Names the log's records. No consensus protocol has this number.
pub(crate) const LOG_PROTOCOL: u8 = 0x7f;

/// What the catalog says about one eventual keyspace.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Definition {
    pub(crate) id: GroupId,
    pub(crate) keyspace: Keyspace,
    secret: Vec<u8>,
    members: Vec<Member>,
}

pub(crate) struct Replica {
    pub(crate) store: Store,
    config: Config,
    thread: JoinHandle<()>,
    drain: JoinSet<()>,
    /// The digest of the ring that the core was last given.
    ring_digest: Option<u64>,
    questions: [Registration; 3],
}

impl Definition {
    /// `None` if the keyspace has another model, or `me` is not in its ring.
    pub(crate) fn of(keyspace: &Keyspace, catalog: &Catalog, me: NodeId) -> Option<Definition> {
        let ring = keyspace
            .ring
            .as_ref()
            .filter(|ring| ring.hosts.contains(&me) || ring.handing_over.contains(&me))?;
        let member = |id: &NodeId| Member {
            id: *id,
            zone: catalog.zone(*id).unwrap_or_default().to_owned(),
            is_leaving: !ring.hosts.contains(id),
        };
        let members = ring.hosts.iter().chain(&ring.handing_over).map(member).collect();
        Some(Definition { id: ring.id, keyspace: keyspace.clone(), secret: ring.secret.clone(), members })
    }

    fn config(&self, options: Options) -> Result<Config, Fault> {
        let secret = self.secret[..].try_into();
        let secret = secret.map_err(|_| Fault::Definition("its secret does not have 32 bytes".to_owned()))?;
        Ok(Config {
            sloppy: options.is_sloppy,
            hints: options.has_hints,
            read_repair: options.has_read_repair,
            split_bytes: SPLIT_BYTES.get(),
            ..Config::new(options.quorums, secret)
        })
    }
}

impl Replica {
    /// Opens the files in the directory that `fault` names, and starts the threads. Blocks.
    pub(crate) fn start(
        keyspaces: &Keyspaces,
        definition: &Definition,
        default_quota_bytes: u64,
        fault: FaultCell,
    ) -> Result<Replica, Fault> {
        let (cluster, settings) = (node::Handle::clone(keyspaces.default_store()), keyspaces.config());
        let options = Options::of(&definition.keyspace).map_err(Fault::Definition)?;
        let (id, config) = (cluster.id(), definition.config(options)?);

        directory::create(&fault.path)?;
        let identity = Identity {
            cluster: links::cluster_id(&cluster, definition.id),
            node: id,
            protocol: LOG_PROTOCOL,
        };
        let wal = Wal::open(&fault.path, identity, settings.encryption.as_ref())?;
        let (clock, ring) = (Clock::start(), Ring::new(&definition.members, options.quorums.n()));
        let core = Node::open(id, config.clone(), ring, wal.engine().clone(), rand::random(), clock.now())?;

        let (inputs, inbox) = crossbeam_channel::bounded(INPUTS_MAX);
        let local = Respondent {
            engine: wal.engine().clone(),
            core: inputs.clone(),
            fault: fault.clone(),
            long_reads: Default::default(),
        };
        let receivers = Receivers { core: inputs, fault: fault.clone() };
        let links = Arc::new(Links::open(keyspaces, definition.id, receivers)?);
        let list = LIST.serve(links.rpc(), &local);
        let ring_digest = RING_DIGEST.serve(links.rpc(), &local);

        let driver =
            CoreThread::new(cluster.clone(), (core, clock), wal, links.clone(), settings.election_timeout);
        let published = driver.subscribe();
        let invariant_record = InvariantRecord::read(&fault.path);
        let thread = std::thread::Builder::new().name("eventual".into()).spawn(move || {
            let ended = catch_unwind(AssertUnwindSafe(|| driver.run(&inbox)));
            if let Err(error) = ended.unwrap_or_else(|payload| Err(fault_of_panic(&*payload, &fault.path))) {
                fault.set(error);
            }
        })?;
        let store = Store(Arc::new(Shared {
            name: definition.keyspace.name.clone(),
            options: tokio::sync::watch::Sender::new(options),
            default_quota_bytes,
            quota: Default::default(),
            cluster,
            local,
            links,
            published,
            invariant_record,
            listings: tokio::sync::Semaphore::new(crate::store::LISTINGS_MAX),
            requests: Default::default(),
            traffic: Default::default(),
            quorum_failures: Default::default(),
            updating: Default::default(),
            ring: definition.id,
        }));
        let questions = [list, ring_digest, store.serve_comparisons()];
        Ok(Replica { store, config, thread, drain: JoinSet::new(), ring_digest: None, questions })
    }

    /// Takes the keyspace's ring and options and the cluster's members as they are now.
    pub(crate) async fn follow(
        &mut self,
        keyspaces: &Keyspaces,
        definition: &Definition,
        members: &[MemberInfo],
    ) {
        let (store, members) = (self.store.clone(), members.to_vec());
        let ring = Ring::new(&definition.members, self.config.quorums.n());
        // A drain waits for seconds under one ring. If it began again whenever a user or an option changes, it might never end.
        let is_new_ring = self.ring_digest.replace(ring.digest()) != Some(ring.digest());
        if is_new_ring {
            self.drain.shutdown().await;
        }
        let options = Options::of(&definition.keyspace).unwrap_or_else(|_| store.options());
        store.0.options.send_replace(options);
        let told = ::supervisor::spawn_blocking(move || {
            store.0.links.set_members(&members);
            store.0.local.core.send(Input::Options(options)).ok();
            store.0.local.core.send(Input::Ring(ring)).ok(); // or it has reported a fault
        });
        told.await.ok();
        let me = keyspaces.default_store().id();
        if is_new_ring && definition.members.iter().any(|member| member.id == me && member.is_leaving) {
            let time_max = self.config.request_time_max();
            let finish = move |(store, keyspaces)| drain::finish_when_empty(store, keyspaces, time_max);
            ::supervisor::spawn_in(
                &mut self.drain,
                ::supervisor::supervise(
                    "draining an eventual replica",
                    (self.store.clone(), keyspaces.clone()),
                    finish,
                ),
            );
        }
    }

    /// Ends its threads. All that was acknowledged is in the log. Blocks.
    pub(crate) fn stop(self) {
        drop(self.questions);
        self.store.0.links.close();
        self.store.0.local.core.send(Input::Stop).ok(); // or it has reported a fault
        self.thread.join().ok(); // it catches its own panics
    }
}

/// Returns the fault for a caught panic. A broken invariant is also recorded in the replica's directory.
fn fault_of_panic(payload: &(dyn Any + Send), directory: &Path) -> Fault {
    let Some(broken) = BrokenInvariant::from_panic(payload) else { return Fault::Panic };
    InvariantRecord::write(directory, &broken);
    Fault::Invariant(broken)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_broken_invariant_is_named_and_recorded() {
        let directory = tempfile::tempdir().unwrap();
        assert!(matches!(fault_of_panic(&"another panic", directory.path()), Fault::Panic));
        assert_eq!(InvariantRecord::read(directory.path()), None);

        let payload = catch_unwind(|| BrokenInvariant::new("LogContiguous", format_args!("slot 7")).panic())
            .unwrap_err();
        let expected = "invariant LogContiguous is broken: slot 7";
        assert!(fault_of_panic(&*payload, directory.path()).to_string().starts_with(expected));
        assert!(InvariantRecord::read(directory.path()).unwrap().cause("carts").ends_with(expected));
    }
}
