//! What a test can do to a machine's disk.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use disk_model::SECTOR;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use types::Rng;

use super::{DiskFaults, Volume};
use crate::{Machine, kernel};

impl Machine {
    /// Makes an existing directory, best on a tmpfs, this machine's disk. What it holds now is durable.
    ///
    /// Removed files wait for their directory's sync in a sibling, `<directory>.removed`.
    pub fn mount(self, directory: &Path) {
        kernel::with(|kernel| {
            // All simulated processes share the descriptors of one real process.
            let limit = getrlimit(Resource::Nofile);
            setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit }).ok();
            Volume::new(directory).map(|volume| drop(kernel.disks.volumes.insert(self.0, volume)))
        })
        .expect("the directory exists, and its parent is writable");
    }

    /// Replaces the disk's faults. They outlast restarts; the default heals the disk.
    pub fn set_disk_faults(self, faults: DiskFaults) {
        self.with_disk(|volume, _| volume.faults = faults);
    }

    /// While this is set, the machine can create no file.
    pub fn set_out_of_inodes(self, is_out: bool) {
        self.with_disk(|volume, _| volume.is_out_of_inodes = is_out);
    }

    /// Makes everything on the disk durable, at once.
    pub fn sync_disk(self) {
        self.with_disk(|volume, _| volume.sync_all()).expect("the host lets us change a mounted directory");
    }

    /// Flips `count` bits in the files at or below `path`, in sectors that hold data.
    pub fn flip_bits(self, path: &Path, count: u32) {
        self.with_disk(|_, rng| {
            let files = files_below(path)?;
            (0..count).try_for_each(|_| rng.pick(&files).map_or(Ok(()), |file| flip_bit(file, rng)))
        })
        .expect("the host lets us change a mounted directory");
    }

    fn with_disk<T>(self, change: impl FnOnce(&mut Volume, &mut Rng) -> T) -> T {
        kernel::with(|kernel| Some(change(kernel.disks.volumes.get_mut(&self.0)?, &mut kernel.rng)))
            .expect("the machine has a disk")
    }
}

/// The files that are not empty, sorted.
fn files_below(path: &Path) -> io::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    if path.is_dir() {
        for entry in fs::read_dir(path)? {
            files.extend(files_below(&entry?.path())?);
        }
    } else if path.metadata().is_ok_and(|metadata| metadata.len() > 0) {
        files.push(path.to_owned());
    }
    files.sort();
    Ok(files)
}

fn flip_bit(path: &Path, rng: &mut Rng) -> io::Result<()> {
    let content = fs::read(path)?;
    let sectors = (0u64..).zip(content.chunks(SECTOR as usize));
    let used: Vec<_> = sectors.filter(|(_, bytes)| ![0; SECTOR as usize].starts_with(bytes)).collect();
    let Some((sector, bytes)) = rng.pick(&used) else { return Ok(()) };
    let offset = sector * SECTOR + rng.below(bytes.len() as u64);
    File::options()
        .write(true)
        .open(path)?
        .write_all_at(&[content[offset as usize] ^ (1 << rng.below(8))], offset)
}
