//! Finds the participant for a name, and keeps its connections for the length of an epoch.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};

use etcd_machine::{KeyValue, Revision};
use service_kit::{ApiError, Host, Identity, Store, ops};
use transaction_contract::operation::Target;
use transaction_contract::participant::{BranchError, ErrorKind, Participant};
use transaction_contract::xid::check_name;
use types::sync::lock;

use crate::keyspace::Keyspaces;
use crate::resource::Resource;
use crate::rows;

pub struct Participants {
    host: Host,
    store: Store,
    keyspaces: Keyspaces,
    resources: Mutex<BTreeMap<String, Opened>>,
}

/// A resource as of one revision of its row.
#[derive(Clone)]
struct Opened {
    revision: Revision,
    resource: Arc<Resource>,
    participant: Arc<dyn Participant>,
}

impl Participants {
    pub fn new(host: Host, store: Store) -> Participants {
        Participants { keyspaces: Keyspaces::new(host.clone()), host, store, resources: Mutex::default() }
    }

    /// For the coordinator's own use.
    pub fn find(&self, target: &Target) -> Result<Arc<dyn Participant>, BranchError> {
        let found = match target {
            Target::Resource(name) => self.open_resource(name).map(|opened| opened.participant),
            Target::Keyspace(name) => Ok(self.keyspaces.named(name)),
            Target::Outbox => Err(no_participant()),
        };
        found.map_err(|error| BranchError::new(ErrorKind::Unavailable, error))
    }

    /// For a user, who needs the right to use a resource. A keyspace checks the rights to each key itself.
    pub fn find_for(&self, identity: &Identity, target: &Target) -> Result<Arc<dyn Participant>, ApiError> {
        match target {
            Target::Resource(name) => {
                let opened = self.open_resource(name)?;
                if !opened.resource.is_usable_by(identity, name)? {
                    let advice = format!("root can run `althing resource grant {name} ROLE`");
                    return Err(ApiError::denied(format_args!(
                        "none of your roles may use {target}; {advice}"
                    )));
                }
                Ok(opened.participant)
            }
            Target::Keyspace(name) => self.keyspaces.participant(name),
            Target::Outbox => Err(no_participant()),
        }
    }

    /// Every participant that may hold a branch. Closes the connections of resources that have been removed.
    pub fn targets(&self) -> Result<Vec<Target>, ApiError> {
        let names: Vec<String> = self.rows()?.iter().map(name_of).collect();
        self.opened().retain(|name, _| names.contains(name));
        let keyspaces = self.keyspaces.names().into_iter().map(Target::Keyspace);
        Ok(names.into_iter().map(Target::Resource).chain(keyspaces).collect())
    }

    /// The rows of all resources, as this member has applied them.
    pub fn rows(&self) -> Result<Vec<KeyValue>, ApiError> {
        Ok(self.store.range_local(&ops::prefix_range(rows::RESOURCES))?.1.kvs)
    }

    /// The row of one resource, likewise.
    pub fn row(&self, name: &str) -> Result<KeyValue, ApiError> {
        check_name("a resource name", name).map_err(ApiError::invalid)?;
        self.store.get_local(rows::resource(name))?.ok_or_else(|| {
            ApiError::not_found(format_args!(
                "there is no resource {name}; `althing resource list` shows them"
            ))
        })
    }

    /// The revision at which a resource was registered, which tells it from others that have had its name. `None` for a keyspace.
    pub fn registration(&self, target: &Target) -> Result<Option<Revision>, ApiError> {
        match target {
            Target::Resource(name) => Ok(Some(self.row(name)?.create_revision)),
            Target::Keyspace(_) | Target::Outbox => Ok(None),
        }
    }

    fn open_resource(&self, name: &str) -> Result<Opened, ApiError> {
        let row = self.row(name)?;
        let mut opened = self.opened();
        if let Some(current) = opened.get(name).filter(|current| current.revision >= row.mod_revision) {
            return Ok(current.clone());
        }
        let resource: Resource = rows::decode(&row)?;
        let participant = resource.participant(&self.host).map_err(ApiError::internal)?;
        let current = Opened { revision: row.mod_revision, resource: Arc::new(resource), participant };
        opened.insert(name.to_owned(), current.clone());
        Ok(current)
    }

    fn opened(&self) -> MutexGuard<'_, BTreeMap<String, Opened>> {
        lock(&self.resources)
    }
}

fn no_participant() -> ApiError {
    ApiError::internal("the outbox has no branches")
}

/// The name of the resource in a row.
pub fn name_of(row: &KeyValue) -> String {
    String::from_utf8_lossy(&row.key[rows::RESOURCES.len()..]).into_owned()
}
