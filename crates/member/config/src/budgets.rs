//! `--memory-limit`, `--disk-reserve` and `--move-rate`.

use report::failure::Failure;

use super::settings::Settings;

/// An idle member with a few keyspaces needs about half of this.
const MEMORY_BYTES_MIN: u64 = 128 << 20;

/// At a lower rate, a transfer could time out between two of its chunks.
const MOVE_RATE_MIN: u64 = 1 << 20;

/// What a member may use. `None` is `auto`, and 0 turns a budget off.
#[derive(Clone, Copy, Debug)]
pub struct Budgets {
    /// The memory of the process.
    pub memory_limit_bytes: Option<u64>,
    /// The disk space that clients' writes leave free.
    pub disk_reserve_bytes: Option<u64>,
    /// The bandwidth of the copies of replicas that it sends.
    pub move_bytes_per_second: u64,
}

impl Budgets {
    pub(crate) fn from_settings(settings: &Settings) -> Result<Budgets, Failure> {
        let size = |name| {
            (settings.text(name).trim() != "auto").then(|| settings.size(name, 0, 1_u64 << 60)).transpose()
        };
        let memory_limit_bytes = size("memory-limit")?;
        if memory_limit_bytes.is_some_and(|bytes| (1..MEMORY_BYTES_MIN).contains(&bytes)) {
            return Err(settings.invalid("memory-limit", "neither auto, 0 nor at least 128MiB", "4GiB"));
        }
        let move_bytes_per_second = settings.size("move-rate", 0, 1_u64 << 60)?;
        if (1..MOVE_RATE_MIN).contains(&move_bytes_per_second) {
            return Err(settings.invalid("move-rate", "neither 0 nor at least 1MiB", "64MiB"));
        }
        Ok(Budgets { memory_limit_bytes, move_bytes_per_second, disk_reserve_bytes: size("disk-reserve")? })
    }
}
