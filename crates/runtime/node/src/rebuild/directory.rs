//! The files that carry a rebuild across restarts (`docs/internals/state-format.md`). Older versions ignore them.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use super::Source;
use crate::member_file::replace;

/// How long a rebuild counts as recent.
const RECENT_SECONDS: u64 = 3600;

/// A member's directory.
#[derive(Clone, Debug)]
pub(super) struct Directory {
    member: PathBuf,
}

impl Directory {
    pub(super) fn new(member: &Path) -> Directory {
        Directory { member: member.to_owned() }
    }

    pub(super) fn state(&self) -> PathBuf {
        self.member.join("state")
    }

    /// Durably marks the state as damaged. The marker is inside the state, so that it can never apply to a later one.
    pub(super) fn request(&self, source: Source, reason: &str) -> io::Result<()> {
        fs::create_dir_all(self.state())?; // its disappearance may be the damage
        replace(&self.state(), &marker(&self.state(), source), reason.as_bytes())
    }

    /// The source and the reason of a pending [`request`](Directory::request).
    pub(super) fn requested(&self) -> Option<(Source, String)> {
        let read = |source| Some((source, fs::read_to_string(marker(&self.state(), source)).ok()?));
        read(Source::Peers).or_else(|| read(Source::Log))
    }

    /// Takes back a request to rebuild from the log.
    pub(super) fn withdraw(&self) -> io::Result<()> {
        fs::remove_file(marker(&self.state(), Source::Log))
    }

    /// Moves the state out of the way, counts a rebuild, and returns the new place.
    pub(super) fn set_aside(&self) -> io::Result<PathBuf> {
        let times = self.recent().into_iter().chain([timing::unix_now().as_secs()]);
        let history: String = times.map(|time| format!("{time}\n")).collect();
        replace(&self.member, &self.history(), history.as_bytes())?;

        let aside = self.aside();
        fs::create_dir_all(&aside)?;
        // An earlier one is still there if its rebuild never finished.
        let mut places = (1u32..).map(|number| aside.join(number.to_string()));
        let place = places.find(|place| !place.exists()).ok_or(io::ErrorKind::AlreadyExists)?;
        fs::rename(self.state(), &place)?;
        File::open(&aside)?.sync_all()?;
        File::open(&self.member)?.sync_all()?;
        for source in [Source::Log, Source::Peers] {
            fs::remove_file(marker(&place, source)).ok(); // so that an operator can move the files back
        }
        Ok(place)
    }

    /// Whether a rebuild has begun and not finished.
    pub(super) fn has_set_aside(&self) -> bool {
        fs::read_dir(self.aside()).is_ok_and(|mut states| states.next().is_some())
    }

    pub(super) fn remove_set_aside(&self) -> io::Result<()> {
        fs::remove_dir_all(self.aside())
    }

    pub(super) fn recent_rebuilds(&self) -> usize {
        self.recent().len()
    }

    /// When the recent rebuilds began. The clock may have been set back since.
    fn recent(&self) -> Vec<u64> {
        let (history, now) =
            (fs::read_to_string(self.history()).unwrap_or_default(), timing::unix_now().as_secs());
        let times = history.lines().filter_map(|line| line.parse::<u64>().ok());
        times.filter(|time| time.abs_diff(now) < RECENT_SECONDS).collect()
    }

    fn aside(&self) -> PathBuf {
        self.member.join("damaged-state")
    }

    fn history(&self) -> PathBuf {
        self.member.join("rebuilds")
    }
}

fn marker(state: &Path, source: Source) -> PathBuf {
    state.join(match source {
        Source::Log => "rebuild-from-log",
        Source::Peers => "rebuild-from-peers",
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_damaged_state_does_not_replace_the_first() {
        let member = tempfile::tempdir().unwrap();
        let directory = Directory::new(member.path());
        let places = ["first", "second"].map(|content| {
            directory.request(Source::Peers, "why").unwrap();
            fs::write(directory.state().join("table"), content).unwrap();
            assert_eq!(directory.requested(), Some((Source::Peers, "why".to_owned())));
            directory.set_aside().unwrap()
        });
        assert_eq!(places.map(|place| fs::read_to_string(place.join("table")).unwrap()), ["first", "second"]);
        assert_eq!((directory.requested(), directory.recent_rebuilds()), (None, 2));
    }

    #[test]
    fn only_rebuilds_of_the_last_hour_count() {
        let member = tempfile::tempdir().unwrap();
        let directory = Directory::new(member.path());
        let now = timing::unix_now().as_secs();
        fs::write(directory.history(), format!("{}\n{now}\ngarbage\n{}\n", now - 7200, now + 7200)).unwrap();
        assert_eq!(directory.recent_rebuilds(), 1);
    }
}
