//! What a new cluster does before it serves its first client: `--restore-from`, and then `--initial-root-hash-file`.
//! Without the former, it may then have to [wait beside its backups](super::own_backups), in a start of its own.
//!
//! ```text
//!   empty data directory ──▶ marked; runs without client ports ──▶ restored ──▶ authentication on ──▶ unmarked; restarts, and serves
//! ```
//!
//! **Invariant:** a member opens no client port while its data directory is marked. So work that is interrupted goes on at the next
//! start, and a member that has served once ignores both settings.

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;

use config::Config;
use config::settings::Settings;
use config::undecided::Undecided;
use member::Context;
use report::failure::Failure;
use serving::client_port::ListenerKind;

use super::initial_root::{self, InitialRoot};
use super::own_backups;
use super::restore_from::Restore;

/// The work that this member waits for. With neither part, it waits for a decision.
pub struct Pending {
    restore: Option<Restore>,
    root: Option<InitialRoot>,
}

impl Pending {
    /// `None` if the settings ask for no work. Writes nothing.
    pub fn find(settings: &Settings, config: &Config) -> Result<Option<Pending>, Failure> {
        let (restore, root) = (Restore::find(settings, config)?, InitialRoot::find(settings, config)?);
        Ok((restore.is_some() || root.is_some()).then_some(Pending { restore, root }))
    }

    /// As [`find`](Pending::find). If there is work, it marks the data directory, and `config` loses all that serves clients.
    pub fn begin(settings: &Settings, config: &mut Config) -> Result<Option<Pending>, Failure> {
        let mut found = Pending::find(settings, config)?;
        let marker = config.data_dir.join(initial_root::MARKER);
        match found.as_ref().is_some_and(|pending| pending.root.is_some()) {
            true => mark(&marker)?,
            // The operator has taken the setting back. It must not act if it is given again later.
            false => unmark(&marker)?,
        }
        sim_hooks::planted!(FirstStartIsNotMarked => unmark(&marker)?);
        let restores = found.as_ref().is_some_and(|pending| pending.restore.is_some());
        config.undecided = own_backups::begin(config, restores)?;
        let Some(pending) = &mut found else { return Ok(Pending::decision(settings, config)) };
        config.listen_client.retain(|(_, kind)| *kind == ListenerKind::Metrics);
        (config.ports, config.backup, config.jwt) = Default::default();
        config.awaits = Some("authentication is not on yet");
        match &mut pending.restore {
            Some(restore) => restore.begin(config)?,
            None => tracing::info!("clients are served once authentication is on"),
        }
        Ok(found)
    }

    /// The client port stays open for the operator's commands, so this comes after authentication is on.
    fn decision(settings: &Settings, config: &mut Config) -> Option<Pending> {
        if !config.undecided.as_ref().is_some_and(Undecided::must_wait) {
            return None;
        }
        if !settings.text("restore-from").trim().is_empty() {
            tracing::warn!(
                "--restore-from acts only on empty data directories, and this member has started without it"
            );
        }
        (config.ports, config.backup) = Default::default();
        config.awaits = Some(
            "the cluster is empty beside its backups, and waits for `althing snapshot restore` or `althing begin-anew`",
        );
        Some(Pending { restore: None, root: None })
    }

    /// Returns once the member must restart.
    pub async fn finish(&self, context: &Context) -> Result<(), Failure> {
        if self.restore.is_none() && self.root.is_none() {
            return own_backups::wait(context).await;
        }
        context.ready().await;
        if let Some(restore) = &self.restore {
            restore.finish(context).await?;
        }
        if let Some(root) = &self.root {
            root.finish(context, self.restore.is_some()).await;
            unmark(&context.config.data_dir.join(initial_root::MARKER))?;
        }
        // Last, because `root` needs to know of the restore.
        self.restore.as_ref().map_or(Ok(()), |restore| unmark(restore.marker()))
    }
}

/// Whether this is the first start of one of a new cluster's initial members.
pub(super) fn is_founding(config: &Config) -> bool {
    config.founding && !node::holds_member(&config.data_dir)
}

/// Creates a directory in the data directory, durably.
pub(super) fn mark(marker: &Path) -> Result<(), Failure> {
    let created =
        DirBuilder::new().recursive(true).mode(0o700).create(marker).and_then(|()| sync_parent(marker));
    created.map_err(|error| Failure::new(format_args!("cannot create {}: {error}", marker.display())))
}

pub(super) fn unmark(marker: &Path) -> Result<(), Failure> {
    if !marker.exists() {
        return Ok(());
    }
    let removed = fs::remove_dir_all(marker).and_then(|()| sync_parent(marker));
    removed.map_err(|error| Failure::new(format_args!("cannot remove {}: {error}", marker.display())))
}

fn sync_parent(path: &Path) -> io::Result<()> {
    path.parent().map_or(Ok(()), |parent| File::open(parent)?.sync_all())
}
