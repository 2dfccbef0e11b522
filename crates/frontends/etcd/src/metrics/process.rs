//! This process's use of memory, CPU and file descriptors (Linux only).

/// Bytes of memory and processor time that the process has taken, and its file descriptors.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Process {
    pub(crate) resident_bytes: u64,
    pub(crate) virtual_bytes: u64,
    pub(crate) cpu_seconds: f64,
    /// Since 1970.
    pub(crate) started_at_seconds: f64,
    pub(crate) open_fds: u64,
    pub(crate) max_fds: u64,
}

pub(crate) fn read() -> Option<Process> {
    let (usage, files) = (os::usage(None).ok()?, os::open_files().ok()?);
    Some(Process {
        resident_bytes: usage.resident_bytes,
        virtual_bytes: usage.virtual_bytes,
        cpu_seconds: usage.cpu.as_secs_f64(),
        started_at_seconds: usage.started_at.as_secs_f64(),
        open_fds: files.count,
        max_fds: files.limit.unwrap_or(0),
    })
}

/// Reads any text as each of the kernel's files.
#[cfg(feature = "fuzzing")]
pub(crate) fn fuzzing(text: &str) {
    os::Usage::parse(text, text, text, 100);
}
