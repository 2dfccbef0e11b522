//! The state that the sampler, the exchange and the routes share.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, RandomState};
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard};

use anomaly_core::{Cause, EventLog, Observer};
use encryption::Keyring;
use service_kit::Host;
use tokio::sync::Notify;
use types::sync::lock;

use crate::silence_file::SilenceFile;
use crate::silences::Silences;

/// One member's anomaly and intrusion detection. Serve its [`routes`](Monitor::routes), and [`start`](Monitor::start) it.
pub struct Monitor {
    pub(crate) host: Host,
    state: Mutex<State>,
    /// Tells the exchange that this member or a peer has news.
    pub(crate) news: Notify,
    /// Tells it that a user has done something new here.
    pub(crate) doubts: Notify,
    pub(crate) file: Mutex<SilenceFile>,
    /// Tells that the silences differ from their file.
    pub(crate) unsaved: Notify,
}

pub(crate) struct State {
    pub(crate) observer: Observer,
    pub(crate) log: EventLog,
    /// The events that this member has opened.
    pub(crate) opened: BTreeMap<Cause, u64>,
    /// The changes of `default`'s leader that no planned stop explains.
    pub(crate) unplanned_leader_changes: u64,
    pub(crate) silences: Silences,
    /// The ids of ongoing events that this member has opened, and that are not yet in `opened`.
    pub(crate) uncounted: BTreeSet<String>,
}

impl State {
    /// Counts each event once no silence covers it, so one that outlasts its silence still raises an alert.
    pub(crate) fn count_opened(&mut self, now_ms: u64) {
        let waiting = std::mem::take(&mut self.uncounted);
        for event in self.log.open().filter(|event| waiting.contains(&event.id)) {
            if self.silences.covers(now_ms, event) {
                self.uncounted.insert(event.id.clone());
            } else {
                *self.opened.entry(event.cause).or_default() += 1;
            }
        }
    }
}

impl Monitor {
    /// A monitor that has seen nothing yet. It keeps its silences in `data_dir`, encrypted if there are `keys`.
    pub fn new(host: Host, data_dir: &Path, keys: Option<Keyring>) -> Arc<Monitor> {
        let (file, saved) = SilenceFile::open(data_dir, keys);
        let mut silences = Silences::default();
        silences.merge(now_ms(), &saved);
        let log = EventLog::new(RandomState::new().hash_one(host.member_id()));
        let state = Mutex::new(State {
            observer: Observer::default(),
            log,
            opened: BTreeMap::new(),
            unplanned_leader_changes: 0,
            silences,
            uncounted: BTreeSet::new(),
        });
        Arc::new(Monitor {
            host,
            state,
            news: Notify::new(),
            doubts: Notify::new(),
            file: Mutex::new(file),
            unsaved: Notify::new(),
        })
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }

    /// This member's name, or its id until the cluster has learnt that.
    pub(crate) fn own_name(&self) -> String {
        let id = self.host.member_id();
        let own = self.host.members().into_iter().find(|member| member.id.0 == id);
        name_or_id(own.map(|member| member.name).unwrap_or_default(), id)
    }
}

pub(crate) fn name_or_id(name: String, id: u64) -> String {
    if name.is_empty() { format!("{id:x}") } else { name }
}

pub(crate) fn now_ms() -> u64 {
    timing::unix_now().as_millis() as u64
}
