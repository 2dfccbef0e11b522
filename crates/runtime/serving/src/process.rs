//! This process's use of memory, CPU and file descriptors (Linux only).

use std::sync::Mutex;
use std::time::{Duration, Instant};

use types::sync::lock;

use crate::prometheus::Text;

/// A measurement reads several files, which takes longer than a whole `INFO` may. Redis measures its memory as often.
const RECENT_AGE_MAX: Duration = Duration::from_millis(100);

sim_hooks::process_local! {
    static RECENT: Mutex<Option<(Instant, Process)>> = Mutex::new(None);
}

/// Bytes of memory and processor time that the process has taken, and its file descriptors.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Process {
    /// Memory in RAM.
    pub resident_bytes: u64,
    /// Address space.
    pub virtual_bytes: u64,
    /// User and system time.
    pub cpu_seconds: f64,
    /// The part of that which was spent in the kernel.
    pub system_cpu_seconds: f64,
    /// Since 1970.
    pub started_at_seconds: f64,
    /// Open file descriptors.
    pub open_fds: u64,
    /// The limit on them; 0 if there is none.
    pub max_fds: u64,
}

impl Process {
    /// The processor time outside the kernel.
    pub fn user_cpu_seconds(&self) -> f64 {
        self.cpu_seconds - self.system_cpu_seconds
    }
}

/// A measurement that a crowd of clients shares. All is 0 if the system does not report it.
pub fn recent() -> Process {
    if let Some((_, process)) = lock(&RECENT).filter(|(at, _)| at.elapsed() < RECENT_AGE_MAX) {
        return process;
    }
    let process = read().unwrap_or_default();
    *lock(&RECENT) = Some((Instant::now(), process));
    process
}

/// Measures the process now; `None` if the system does not report it.
pub fn read() -> Option<Process> {
    let (usage, files) = (os::usage(None).ok()?, os::open_files().ok()?);
    Some(Process {
        resident_bytes: usage.resident_bytes,
        virtual_bytes: usage.virtual_bytes,
        cpu_seconds: usage.cpu.as_secs_f64(),
        system_cpu_seconds: usage.system_cpu.as_secs_f64(),
        started_at_seconds: usage.started_at.as_secs_f64(),
        open_fds: files.count,
        max_fds: files.limit.unwrap_or(0),
    })
}

/// Writes the standard `process_*` and `os_fd_*` families.
pub fn write_metrics(text: &mut Text) {
    let Some(process) = read() else { return };
    text.gauge("process_resident_memory_bytes", "Resident memory in bytes.", process.resident_bytes);
    text.gauge("process_virtual_memory_bytes", "Virtual memory in bytes.", process.virtual_bytes);
    text.family("process_cpu_seconds_total", "counter", "Processor time in seconds.");
    text.sample("process_cpu_seconds_total", "", process.cpu_seconds);
    text.gauge(
        "process_start_time_seconds",
        "When the process began, in seconds since 1970.",
        process.started_at_seconds,
    );
    text.gauge("process_open_fds", "Open file descriptors.", process.open_fds);
    text.gauge("process_max_fds", "The most file descriptors allowed.", process.max_fds);
    text.gauge("os_fd_used", "Open file descriptors.", process.open_fds);
    text.gauge("os_fd_limit", "The most file descriptors allowed.", process.max_fds);
}
