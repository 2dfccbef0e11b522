//! Finds LLVM's tools in the compiler's version. Those of another version cannot read its profiles.

use std::env;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context;

use crate::command::output;

/// Looks in `$LLVM_BIN`, in rustup's component `llvm-tools`, and on `PATH`.
///
/// # Errors
/// None of them has the tool in the right version.
pub fn tool(name: &str) -> anyhow::Result<PathBuf> {
    let wanted =
        major_version(&output(Command::new("rustc").arg("-vV"))?).context("`rustc -vV` names no LLVM")?;
    let libraries = output(Command::new("rustc").args(["--print", "target-libdir"]))?;
    let given = env::var_os("LLVM_BIN").map(|dir| Path::new(&dir).join(name));
    let of_rustup = Path::new(libraries.trim()).with_file_name("bin").join(name);
    let matches = |tool: &PathBuf| {
        let printed = Command::new(tool).arg("--version").output();
        printed.is_ok_and(|it| major_version(&String::from_utf8_lossy(&it.stdout)) == Some(wanted))
    };
    let mut candidates = given.into_iter().chain([of_rustup, format!("{name}-{wanted}").into(), name.into()]);
    candidates.find(matches).with_context(|| {
        format!("{name} of LLVM {wanted} is missing: run `rustup component add llvm-tools`, or install llvm-{wanted}")
    })
}

fn major_version(printed: &str) -> Option<u32> {
    printed.split_once("LLVM version")?.1.trim_start_matches([':', ' ']).split('.').next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_compiler_and_each_vendors_tools_name_their_version() {
        assert_eq!(major_version("release: 1.95.0\nLLVM version: 22.1.2\n"), Some(22));
        assert_eq!(major_version("Debian LLVM version 14.0.6\n"), Some(14));
        assert_eq!(
            major_version("LLVM (http://llvm.org/):\n  LLVM version 22.1.2-rust-1.95.0-stable\n"),
            Some(22)
        );
        assert_eq!(major_version("Unknown command!"), None);
    }
}
