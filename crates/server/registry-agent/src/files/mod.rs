//! Reads Consul's configuration files, such as those in `/etc/consul.d`.

mod ignored;
mod shape;
mod syntax;
#[cfg(test)]
mod tests;

use std::path::{Path, PathBuf};
use std::{fs, io};

use registry_service::Definitions;
use report::input;
use types::ColdSort;

use syntax::{LineError, Node};

const FILE_BYTES_MAX: u64 = 16 << 20;

/// What the files say. Every error and warning starts with its file and line.
#[derive(Debug, Default)]
pub struct Files {
    /// `node_name`.
    pub node_name: Option<Setting>,
    /// `data_dir`.
    pub data_dir: Option<Setting>,
    /// `leave_on_terminate`.
    pub leave_on_terminate: Option<bool>,
    /// `retry_join` and `start_join`.
    pub join: Vec<Setting>,
    blocks: Vec<(String, Block, Node)>,
    warnings: Vec<String>,
}

/// A value that a flag can override.
#[derive(Debug)]
pub struct Setting {
    /// As written.
    pub text: String,
    /// `FILE:LINE: KEY`.
    pub origin: String,
}

#[derive(Debug)]
enum Block {
    Service,
    Check,
    NodeMeta,
}

impl Files {
    /// Reads files, and of directories the `.json` and `.hcl` files in alphabetical order.
    ///
    /// # Errors
    /// One cannot be read or parsed, or has a key that Consul lacks.
    pub fn read(paths: &[PathBuf]) -> Result<Files, String> {
        let mut files = Files::default();
        for path in paths {
            for file in expand(path).map_err(|error| format!("{}: {error}", path.display()))? {
                let name = file.display().to_string();
                let text = input::read_text_file(&file, FILE_BYTES_MAX)
                    .map_err(|error| format!("{name}: {error}"))?;
                files.add(&name, &text).map_err(|(line, what)| format!("{name}:{line}: {what}"))?;
            }
        }
        Ok(files)
    }

    /// Validates the services and checks. Also returns the warnings.
    pub(crate) fn into_definitions(
        self,
        node: &str,
        allows_scripts: bool,
    ) -> Result<(Definitions, Vec<String>), String> {
        let (mut definitions, mut warnings) = (Definitions::new(node, allows_scripts), self.warnings);
        for (file, kind, blocks) in &self.blocks {
            let cite = |(line, what): LineError| format!("{file}:{line}: {what}");
            for block in blocks.items() {
                let origin = format!("{file}:{}", block.line);
                let replaces = match kind {
                    Block::Service => definitions.add_service(block.definition().map_err(cite)?, &origin),
                    Block::Check => definitions.add_check(block.definition().map_err(cite)?, &origin),
                    Block::NodeMeta => {
                        definitions.add_node_meta(&block.map(Node::text).map_err(cite)?).map(|()| false)
                    }
                };
                if replaces.map_err(|error| cite((block.line_of(&error.message), error.message)))? {
                    warnings.push(format!("{origin}: this replaces an earlier definition with the same id"));
                }
            }
        }
        Ok((definitions, warnings))
    }

    fn add(&mut self, file: &str, text: &str) -> Result<(), LineError> {
        for (key, node) in syntax::parse(text)? {
            let origin = format!("{file}:{}: {key}", node.line);
            let setting = |text: String| (!text.is_empty()).then(|| Setting { text, origin: origin.clone() });
            match key.to_ascii_lowercase().as_str() {
                "service" | "services" => self.blocks.push((file.to_owned(), Block::Service, node)),
                "check" | "checks" => self.blocks.push((file.to_owned(), Block::Check, node)),
                "node_meta" => self.blocks.push((file.to_owned(), Block::NodeMeta, node)),
                "node_name" => self.node_name = setting(node.text()?),
                "data_dir" => self.data_dir = setting(node.text()?),
                "leave_on_terminate" => {
                    let is_on = node
                        .text()?
                        .parse()
                        .map_err(|_| (node.line, format!("{key}: expected true or false")))?;
                    self.leave_on_terminate = Some(is_on);
                }
                "retry_join" | "start_join" => {
                    self.join.extend(node.texts()?.into_iter().filter_map(setting))
                }
                other => {
                    let advice =
                        ignored::advice(other).ok_or_else(|| (node.line, format!("unknown key {key:?}")))?;
                    self.warnings.push(format!("{origin} is ignored: {advice}"));
                }
            }
        }
        Ok(())
    }
}

/// Leaves out the lock files of Emacs and the resource forks of macOS.
fn expand(path: &Path) -> io::Result<Vec<PathBuf>> {
    if !os::watched(path, fs::metadata)?.is_dir() {
        return Ok(vec![path.to_owned()]);
    }
    let mut files = Vec::new();
    for entry in fs::read_dir(path)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().to_ascii_lowercase();
        let is_litter = name.starts_with(".#") || name.starts_with("._");
        if (name.ends_with(".json") || name.ends_with(".hcl")) && !is_litter && !entry.path().is_dir() {
            files.push(entry.path());
        }
    }
    files.cold_sort();
    Ok(files)
}
