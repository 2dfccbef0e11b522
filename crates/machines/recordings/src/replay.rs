//! Applies a recorded log again, and compares each entry's replies and digest.

use anyhow::ensure;

use crate::file::Recording;
use crate::players::{Player, play};
use crate::scenarios::Scenario;

/// Fails at the first entry that does something else than was recorded.
pub fn check<P: Player>(recorded: &Recording) -> anyhow::Result<()> {
    let replayed = play::<P>(&recorded.scenario())?;
    for (slot, (then, now)) in (1..).zip(recorded.entries.iter().zip(&replayed.entries)) {
        ensure!(
            (now.digest, &now.replies) == (then.digest, &then.replies),
            "{}, slot {slot}: the state or the replies differ\nentry: {}\nrecorded: {:08x} {}\nreplayed: {:08x} {}",
            recorded.name,
            then.payload.escape_ascii(),
            then.digest,
            then.replies,
            now.digest,
            now.replies,
        );
    }
    Ok(())
}

impl Recording {
    pub fn scenario(&self) -> Scenario {
        let entries = self.entries.iter().map(|entry| entry.payload.clone()).collect();
        Scenario { name: self.name.clone(), entries }
    }
}
