//! Replays the journal into the logs of replicas that do not start, so that it can be removed. This needs no encryption key.

use std::collections::BTreeSet;
use std::error::Error;
use std::ffi::{OsStr, OsString};
use std::sync::Arc;
use std::time::Instant;

use disk::RealDisk;
use storage::{Log, LogOptions};
use types::with_sources;

use crate::files::holds_segments;
use crate::{GROUPS, Journal};

impl Journal {
    /// Returns once no log needs the journal's files, or no replica runs. Meanwhile every group syncs its own log.
    pub(crate) fn settle(self: &Arc<Journal>) {
        let (mut failed, mut tried_at) = (BTreeSet::new(), None::<Instant>);
        let mut state = self.state();
        while !state.is_unused() && state.listeners > 0 {
            // A replica that starts replays its own log, which saves reading that twice.
            let due = tried_at.map_or(state.unsettled_changed, |at| at.max(state.unsettled_changed))
                + self.limits.grace;
            if let Some(left) = due.checked_duration_since(Instant::now()).filter(|left| !left.is_zero()) {
                state = self.sleep(state, left);
                continue;
            }
            for name in Vec::<OsString>::from_iter(state.unsettled.iter().cloned()) {
                if state.listeners == 0 || state.claimed.contains(&name) || !state.unsettled.contains(&name) {
                    continue;
                }
                state.replaying = Some(name.clone());
                drop(state);
                let replayed = self.replay_into(&name);
                state = self.state();
                state.replaying = None;
                self.has_finished.notify_all();
                match replayed {
                    Ok(()) => drop(state.unsettled.remove(&name)),
                    Err(error) if failed.insert(name.clone()) => tracing::warn!(
                        path = %self.data_dir.join(GROUPS).join(&name).display(),
                        "groups do not share their syncs until this replica's log has replayed the journal: {}",
                        with_sources(&*error)
                    ),
                    Err(_) => {}
                }
            }
            tried_at = Some(Instant::now());
        }
    }

    fn replay_into(self: &Arc<Journal>, name: &OsStr) -> Result<(), Box<dyn Error>> {
        let path = self.data_dir.join(GROUPS).join(name).join("member/log");
        if !holds_segments(&path)? {
            return Ok(()); // it was deleted, or never had a log
        }
        let disk = RealDisk::open_existing(&path)?;
        let identity = Log::stored_identity(&disk)?.ok_or("no header can be read")?;
        let options = LogOptions { journal: Some(self.clone()), ..LogOptions::default() };
        for fact in Log::open_index(disk, identity, options)?.1.report {
            tracing::warn!(path = %path.display(), "{fact}");
        }
        Ok(())
    }
}
