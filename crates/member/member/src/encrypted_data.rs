//! Which keys the logs and states of a data directory have. Each is converted when it is opened, so they can differ for a while.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use encryption::{Keyring, key_of_directory};
use serving::prometheus::{Collector, Text, quoted};

use report::failure::Failure;

/// The series by which clients know that a member encrypts.
const DIRECTORIES_METRIC: &str = "althing_encryption_directories";

/// Refuses a data directory of which any part needs a key that is not among `keys`. Call it before anything is converted.
///
/// # Errors
/// A key is missing.
pub fn check_keys(data_dir: &Path, keys: Option<&Keyring>) -> Result<(), Failure> {
    for directory in logs_and_states(data_dir) {
        match key_of_directory(&directory, keys) {
            // This is no wrong key: opening the directory reports the cause.
            Ok(_) | Err(encryption::KeyError::Unknown { .. }) => {}
            Err(missing) => return Err(Failure::new(format_args!("{missing}. Nothing was changed"))),
        }
    }
    Ok(())
}

/// Counts the directories under each key, so that an operator can tell when an old one is no longer needed.
pub struct KeysInUse {
    /// The member's data directory.
    pub data_dir: PathBuf,
    /// Its keys.
    pub keys: Keyring,
}

impl Collector for KeysInUse {
    fn write_metrics(&self, text: &mut Text) {
        // Operators take a single series to mean that a rotation is done, so the current key is listed even while nothing uses it.
        let mut counts = BTreeMap::from([(self.keys.current().id().to_string(), 0_u64)]);
        for directory in logs_and_states(&self.data_dir) {
            let key_id = match key_of_directory(&directory, Some(&self.keys)) {
                Ok(Some(key)) => key.id().to_string(),
                Ok(None) => "none".to_owned(),
                Err(_) => "unknown".to_owned(),
            };
            *counts.entry(key_id).or_default() += 1;
        }
        text.family(
            DIRECTORIES_METRIC,
            "gauge",
            "Log and state directories, by the key that they are encrypted with.",
        );
        for (key_id, count) in counts {
            text.sample(DIRECTORIES_METRIC, &format!("key_id={}", quoted(&key_id)), count);
        }
    }
}

/// Those of group 0, of the other groups and of eventually consistent keyspaces.
fn logs_and_states(data_dir: &Path) -> Vec<PathBuf> {
    let mut parents = vec![data_dir.join("member")];
    parents.extend(kept_in(&data_dir.join("groups")).map(|group| group.join("member")));
    parents.extend(kept_in(&data_dir.join("eventual")));
    let directories = parents.iter().flat_map(|parent| [parent.join("log"), parent.join("state")]);
    directories.filter(|directory| directory.is_dir()).collect()
}

/// The entries of a directory, without those whose extension says that they are being removed.
fn kept_in(directory: &Path) -> impl Iterator<Item = PathBuf> {
    let paths = fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path());
    paths.filter(|path| path.extension().is_none())
}
