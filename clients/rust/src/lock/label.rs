//! The default name of a lock's holder.

use std::sync::LazyLock;
use std::{env, fs, process};

/// The standard library has no call for either name. Both are cut to fit the server's limit of 256 bytes.
static USER_AND_HOST: LazyLock<String> = LazyLock::new(|| {
    let user = variable(["USER", "USERNAME"]);
    let host = fs::read_to_string("/proc/sys/kernel/hostname");
    let host = host.unwrap_or_else(|_| variable(["HOSTNAME", "COMPUTERNAME"]));
    format!("{user:.24}@{:.64}", host.trim())
});

/// Such as `ann@web-1, pid 4242`.
pub(super) fn of_process() -> String {
    format!("{}, pid {}", *USER_AND_HOST, process::id())
}

fn variable(names: [&str; 2]) -> String {
    names.into_iter().find_map(|name| env::var(name).ok()).unwrap_or_else(|| "unknown".to_owned())
}
