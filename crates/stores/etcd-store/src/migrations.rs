//! Schedules the move of large values out of their pairs, after an upgrade.
//!
//! The node moves them in short steps. Each value is written once more before a merge frees its old place, so the steps pause
//! while the engine is behind or the disk is short.

use std::time::Duration;

use state_machine::StateMachine;
use storage::{Engine, EngineError};
use types::Time;

use crate::Machine;
use crate::engine::state_engine;

/// Bytes that a step goes through, and the pause after it: up to 25 MiB a second.
const STEP_BYTES: usize = 256 << 10;
const PAUSE: Duration = Duration::from_millis(10);

/// Disk space above the reserve that the migration leaves to clients, and how often it looks again while that is missing.
const SPARED_DISK_BYTES: u64 = 256 << 20;
const DISK_PAUSE: Duration = Duration::from_secs(1);

const LOG_EVERY: Duration = Duration::from_secs(10);

/// See the module's description.
#[derive(Debug, Default)]
pub(crate) struct Migrations {
    next: Time,
    steps: usize,
    /// When the progress is logged next.
    log_at: Option<Time>,
}

impl Migrations {
    /// When the next step should be made.
    pub(crate) fn due(&self, kv: &Machine) -> Option<Time> {
        kv.is_migration_due().then_some(self.next)
    }

    /// Makes a step if it is time for one.
    pub(crate) fn go_on(&mut self, kv: &mut Machine, now: Time) -> Result<(), EngineError> {
        if self.due(kv).is_none_or(|due| now < due) {
            return Ok(());
        }
        let reader = kv.reader();
        let state_bytes = reader.engine().size_bytes();
        let waits_for_disk = budget::disk::shortage(state_bytes.min(SPARED_DISK_BYTES)).is_some();
        self.next = now + if waits_for_disk { DISK_PAUSE } else { PAUSE };
        if !waits_for_disk && !state_engine(&reader).is_busy() {
            kv.migrate(STEP_BYTES)?;
            self.steps += 1;
        }
        let done_bytes = self.steps * STEP_BYTES;
        if !kv.is_migration_due() && done_bytes > 16 * STEP_BYTES {
            tracing::info!(done_bytes, "the state has the new layout");
        } else if *self.log_at.get_or_insert(now + LOG_EVERY) <= now {
            self.log_at = None;
            tracing::info!(
                done_bytes,
                state_bytes,
                waits_for_disk,
                "moving the state's values into the new layout"
            );
        }
        Ok(())
    }
}
