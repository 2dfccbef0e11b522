mod coverage;
mod raise;
mod replay;

use std::fs;

use crate::file::{self, Recording};
use crate::players::Player;

/// All of a machine's recordings, each with its release in its name.
fn recordings<P: Player>() -> Vec<Recording> {
    let mut all = Vec::new();
    for release in fs::read_dir(crate::releases()).unwrap().map(Result::unwrap) {
        for recording in file::decode(&fs::read(release.path().join(P::FILE)).unwrap()).unwrap() {
            let name = format!("{}/{}, {}", release.file_name().display(), P::FILE, recording.name);
            all.push(Recording { name, ..recording });
        }
    }
    assert!(!all.is_empty(), "nothing is recorded");
    all
}
