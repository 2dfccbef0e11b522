//! The file in the data directory that names the processes and ports of a running cluster.
//!
//! **Invariant:** the file is read only while `althing dev` holds its lock. After that, its process ids and ports may be anybody's.

use std::collections::BTreeMap;
use std::fs::{File, TryLockError};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use report::failure::Failure;
use serde::{Deserialize, Serialize};

use crate::nodes::Nodes;

const NAME: &str = "running.json";

/// The locked file.
pub struct RunFile {
    file: File,
    path: PathBuf,
    written: Vec<RunningNode>,
}

/// A node that runs, or is about to be restarted.
#[derive(PartialEq, Serialize, Deserialize)]
pub struct RunningNode {
    pub pid: Option<u32>,
    pub endpoint: String,
    /// By keyspace or service.
    pub ports: BTreeMap<String, usize>,
}

impl RunFile {
    /// Locks the file, and empties it.
    pub fn create(dir: &Path) -> Result<RunFile, Failure> {
        let path = dir.join(NAME);
        let opened = File::options().write(true).create(true).truncate(false).open(&path);
        let file = opened.map_err(|error| unusable(&path, &error))?;
        file.try_lock().map_err(|error| match error {
            TryLockError::WouldBlock => {
                Failure::new(format_args!("another `althing dev` uses {}", dir.display()))
            }
            TryLockError::Error(error) => unusable(&path, &error),
        })?;
        file.set_len(0).map_err(|error| unusable(&path, &error))?;
        Ok(RunFile { file, path, written: Vec::new() })
    }

    /// Writes the nodes, if they have changed.
    pub fn update(&mut self, nodes: &Nodes) -> Result<(), Failure> {
        let plan = nodes.plan();
        let describe = |index: usize| {
            let node = &plan.nodes[index];
            let mut ports = BTreeMap::new();
            ports.insert(keyspaces::DEFAULT.to_owned(), node.client_port.into());
            ports.extend(plan.named_ports.iter().map(|port| (port.name.clone(), port.on_node(index))));
            RunningNode { pid: nodes.pid(index), endpoint: node.endpoint(), ports }
        };
        let current: Vec<_> =
            (0..plan.nodes.len()).filter(|index| nodes.is_left(*index)).map(describe).collect();
        if current != self.written {
            let text = serde_json::json!(current).to_string();
            let written = self.file.set_len(0).and_then(|()| self.file.write_all_at(text.as_bytes(), 0));
            written.map_err(|error| unusable(&self.path, &error))?;
            self.written = current;
        }
        Ok(())
    }
}

/// Returns the nodes of the cluster that runs in `dir`. The list is empty while the cluster starts, or the file is being written.
///
/// # Errors
/// No cluster runs there.
pub fn read(dir: &Path) -> Result<Vec<RunningNode>, Failure> {
    let path = dir.join(NAME);
    let not_running = || {
        Failure::new(format_args!("no `althing dev` is running with the data directory {}", dir.display()))
            .next("start it in another terminal, or add --data-dir with the directory that its first line names")
    };
    let file = match File::open(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Err(not_running()),
        opened => opened.map_err(|error| unusable(&path, &error))?,
    };
    match file.try_lock_shared() {
        Ok(()) => Err(not_running()),
        Err(TryLockError::Error(error)) => Err(unusable(&path, &error)),
        Err(TryLockError::WouldBlock) => {
            let text = io::read_to_string(file).map_err(|error| unusable(&path, &error))?;
            Ok(serde_json::from_slice(text.as_bytes()).unwrap_or_default())
        }
    }
}

fn unusable(path: &Path, error: &io::Error) -> Failure {
    Failure::new(format_args!("cannot use {}: {error}", path.display()))
}
