//! `--hashes FILE`: a digest of each seed's trace, so that `cmp` tells whether two builds, or two runs, produced the same
//! traces.

use std::collections::BTreeMap;
use std::hash::Hasher;
use std::io::{self, Write};
use std::path::Path;
use std::sync::{Arc, Mutex};

use event_schema::{Header, Recorder};
use report::failure::Failure;
use sim_consensus::{Options, Report};
use types::Fingerprinter;
use types::sync::lock;

/// The version in the header of a hashed trace. It is fixed, so that the hashes of different releases can be compared.
pub const BUILD: &str = "0.1.0";

/// Runs a seed and digests its trace.
pub fn run_hashed(options: &Options, seed: u64) -> (Report, u128) {
    let header = sim_consensus::trace_header(options, seed, BUILD);
    digest(&header, |recorder| sim_consensus::run_recorded(options, seed, recorder))
}

/// Calls `run` with a recorder, and digests the trace that it records.
pub fn digest<R>(header: &Header, run: impl FnOnce(Recorder) -> R) -> (R, u128) {
    let digest = Digest::default();
    let report = run(Recorder::lines(header, digest.clone()).unwrap_or_else(|_| Recorder::off()));
    let hash = lock(&digest.0).finish128();
    (report, hash)
}

/// Writes a line for each seed, in their order: seed, digest.
///
/// # Errors
/// The file cannot be written.
pub fn write(hashes: &BTreeMap<u64, u128>, path: &Path) -> Result<(), Failure> {
    let lines: String = hashes.iter().map(|(seed, hash)| format!("{seed} {hash:032x}\n")).collect();
    std::fs::write(path, lines)
        .map_err(|error| Failure::new(format_args!("cannot write {}: {error}", path.display())))
}

/// A file that keeps nothing but the digest of what was written.
#[derive(Clone, Default)]
struct Digest(Arc<Mutex<Fingerprinter>>);

impl Write for Digest {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        lock(&self.0).write(bytes);
        Ok(bytes.len())
    }
    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_trace_has_one_digest_and_another_seed_another() {
        let options = Options { nodes: Some(3), ..Options::default() };
        let hash = |seed| run_hashed(&options, seed).1;
        assert_eq!(hash(11), hash(11));
        assert_ne!(hash(11), hash(12));
    }
}
