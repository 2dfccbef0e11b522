//! Captures and replays ZooKeeper keyspaces.

use std::io;
use std::net::Ipv4Addr;
use std::path::Path;
use std::sync::Arc;

use budget::memory::{Churn, View, ViewOwner};
use bytes::Bytes;
use keyspaces::RunningGroup;
use keyspaces::export::{Export, Request};
use keyspaces::history::{Capture, History, Replay};
use node::{Keyring, ReplayedMachine, Replayer, Summary};
use state_machine::{Content, StateMachine};
use types::Epoch;
use zookeeper_machine::protocol::Stat;
use zookeeper_machine::{Credentials, Replica, Rights};

use crate::export::file;
use crate::model::ZnodesBinding;
use crate::store::{Store, check_anonymous, export_of};

#[derive(Debug)]
pub(crate) struct ZnodesHistory;

struct ZnodesCapture {
    state: View<zookeeper_machine::Export>,
    /// Without ZooKeeper's own.
    nodes: u64,
    zxid: i64,
    has_secrets: bool,
}

struct ZnodesReplay(Replayer<ZnodesBinding>);

impl History for ZnodesHistory {
    fn capture(&self, group: &RunningGroup) -> io::Result<Box<dyn Capture>> {
        let store = group.machine::<Store>().ok_or(io::ErrorKind::NotFound)?;
        capture(store.replica(), &[group.node.churn()], store.has_secrets())
    }

    fn replay(&self, directory: &Path, keys: Option<&Keyring>) -> io::Result<Box<dyn Replay>> {
        Ok(Box::new(ZnodesReplay(Replayer::open(ZnodesBinding, directory, keys).map_err(io::Error::other)?)))
    }

    fn replays_in_memory(&self) -> bool {
        true
    }
}

impl Capture for ZnodesCapture {
    fn keys(&self, _: &str) -> io::Result<u64> {
        Ok(self.nodes)
    }

    fn revision(&self) -> Option<i64> {
        Some(self.zxid)
    }

    fn export(&self, request: &Request, _: &[Bytes]) -> io::Result<Export> {
        let state = self.state.with(|state| state.clone())?;
        if request.is_anonymous {
            check_anonymous(&state, self.has_secrets)?;
        }
        Ok(file(self.state.sibling(state)))
    }
}

impl Replay for ZnodesReplay {
    fn machine(&mut self) -> &mut dyn ReplayedMachine {
        &mut self.0
    }

    fn capture(&self) -> io::Result<Box<dyn Capture>> {
        capture(&self.0.machine().reader(), &[], false)
    }

    fn trace(&mut self, key: &[u8], entry: &(Epoch, Content)) -> io::Result<Vec<Summary>> {
        let (replica, path) = (self.0.machine().reader(), String::from_utf8_lossy(key));
        let before = stat(&replica, &path);
        self.0.execute(std::slice::from_ref(entry)).map_err(io::Error::other)?;
        let action = match (before, stat(&replica, &path)) {
            (None, Some(_)) => "create",
            (Some(_), None) => "delete",
            (Some(before), Some(after)) if before.czxid != after.czxid => "delete and create",
            (Some(before), Some(after)) if before.mzxid != after.mzxid => "setData",
            (Some(before), Some(after)) if before.aversion != after.aversion => "setACL",
            _ => return Ok(Vec::new()),
        };
        Ok(vec![Summary { action: action.to_owned(), keys: 1, ..Summary::default() }])
    }
}

fn capture(replica: &Replica, churn: &[Arc<Churn>], has_secrets: bool) -> io::Result<Box<dyn Capture>> {
    let statistics = replica.statistics();
    let nodes = statistics.nodes.saturating_sub(Replica::default().statistics().nodes) as u64;
    let state = View::open(ViewOwner::Backup, churn, export_of(replica)?);
    Ok(Box::new(ZnodesCapture { state, nodes, zxid: statistics.zxid, has_secrets }))
}

fn stat(replica: &Replica, path: &str) -> Option<Stat> {
    let credentials =
        Credentials { rights: Rights::Superuser, ..Credentials::anonymous(Ipv4Addr::LOCALHOST.into()) };
    replica.view(&credentials, path, "", 0).ok().map(|node| node.stat)
}
