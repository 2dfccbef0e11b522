//! Makes every sync of a server a millisecond slower, with a preloaded library. A tracer would cost more than that delay.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context;
use cluster::tools;
use tempfile::TempDir;

/// The compiled library. It must outlive the starts of its servers.
pub struct SlowSyncs {
    dir: TempDir,
}

impl SlowSyncs {
    pub fn compile() -> anyhow::Result<SlowSyncs> {
        let slow = SlowSyncs { dir: tempfile::tempdir()? };
        let source = slow.dir.path().join("slow_syncs.c");
        fs::write(&source, include_str!("slow_syncs.c"))?;
        tools::run(
            Command::new("cc").args(["-O2", "-shared", "-fPIC", "-o"]).arg(slow.library()).arg(source),
        )
        .context("a C compiler is needed")?;
        Ok(slow)
    }

    /// What stands before a member's command.
    pub fn launcher(&self) -> Vec<String> {
        vec!["env".to_owned(), format!("LD_PRELOAD={}", self.library().display())]
    }

    /// A script that runs `program` with the library.
    pub fn wrap(&self, program: &Path) -> anyhow::Result<PathBuf> {
        let script = self.dir.path().join(program.file_name().context("the program has no name")?);
        let (library, program) = (self.library(), program.display());
        fs::write(
            &script,
            format!("#!/bin/sh\nLD_PRELOAD='{}' exec '{program}' \"$@\"\n", library.display()),
        )?;
        fs::set_permissions(&script, fs::Permissions::from_mode(0o755))?;
        Ok(script)
    }

    fn library(&self) -> PathBuf {
        self.dir.path().join("slow_syncs.so")
    }
}
