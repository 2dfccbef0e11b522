//! Reads and stores the cluster's role in group 0.

use keyspaces::Keyspaces;
use recovery_core::mirror::{Change, Phase, Role};
use state_machine::mirror::{MirrorCommand, StoredRole};
use types::Wire;

use crate::error::Error;
use crate::{Mirror, Result};

impl Mirror {
    /// As this member has applied it.
    pub(crate) fn role(&self) -> Role {
        applied_role(self.keyspaces())
    }

    /// With every change that was acknowledged before this call.
    pub(crate) async fn current_role(&self) -> Result<Role> {
        self.keyspaces().default_store().read_barrier(self.timeout()).await.map_err(Error::Barrier)?;
        Ok(self.role())
    }

    /// The role of a source, with the history of its logs.
    pub(crate) fn with_own_log(&self, role: Role) -> Result<Role> {
        Ok(Role { log: self.keyspaces().history()?.log.0, ..role })
    }

    /// The id of the history that a forced promotion would begin now.
    pub(crate) fn next_history(&self) -> Result<u64> {
        Ok(self.keyspaces().history()?.next_id(timeline::time::now_ms(), rand::random()).0)
    }

    /// Gives the cluster its identity, unless it has one.
    pub(crate) async fn identify(&self) -> Result<()> {
        let Some(change) = self.current_role().await?.identify(random_id(), random_id()) else {
            return Ok(());
        };
        match self.store(change).await {
            // Another member was quicker.
            Err(Error::RoleChanged) => Ok(()),
            stored => stored.map(drop),
        }
    }

    /// Stores `change` by compare-and-set, and returns the new role.
    pub(crate) async fn store(&self, change: Change) -> Result<Role> {
        let default = self.keyspaces().default_store();
        let before = self.role().phase;
        let next = change.role();
        let command =
            MirrorCommand::SetRole(StoredRole { generation: next.generation, bytes: next.to_bytes() });
        default
            .propose_mirror(&command, default.version(), self.timeout())
            .await
            .map_err(Error::StoreRole)?;
        // A later generation does not tell whose change came before it.
        let stored = self.role();
        if stored != *next {
            return Err(Error::RoleChanged);
        }
        if next.phase != before {
            tracing::info!(from = %before, to = %next.phase, peer = next.peer.join(","), "the cluster's role has changed");
        }
        if next.phase == Phase::Superseded {
            tracing::error!(
                "a mirror was promoted by force, so this cluster stops writing; see `althing mirror status`"
            );
        }
        Ok(stored)
    }
}

pub(crate) fn applied_role(keyspaces: &Keyspaces) -> Role {
    let stored =
        keyspaces.default_store().mirroring().borrow().as_ref().map(|mirroring| mirroring.role.clone());
    let Some(StoredRole { generation, bytes }) = stored.filter(|stored| stored.generation > 0) else {
        return Role::default();
    };
    Role { generation, ..Role::from_bytes(bytes).expect("only this crate stores a role") }
}

/// For a cluster or a timeline. 0 stands for none.
pub(crate) fn random_id() -> u64 {
    rand::random::<u64>().max(1)
}
