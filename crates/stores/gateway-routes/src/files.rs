//! Where a route finds its files.

use std::path::PathBuf;

use crate::reader::Reader;
use crate::rules::Target;
use crate::template::Template;
use crate::{InvalidRoute, values};

const NAMES_MAX: usize = 32;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Files {
    pub base: Template,
    /// Whether `base` replaces the route's prefix. Otherwise the whole path is appended to it.
    pub is_alias: bool,
    /// No file outside it is served: `base`, up to the directory of its first variable.
    pub boundary: PathBuf,
    pub index: Vec<String>,
    /// What `try_files` looks for, and where the request goes if there is none of it.
    pub tries: Option<(Vec<Template>, Target)>,
    pub precompressed: bool,
}

impl Files {
    pub(crate) fn read(fields: &Reader<'_>) -> Result<Option<Files>, InvalidRoute> {
        let is_alias = fields.has("alias");
        let field = if is_alias { "alias" } else { "root" };
        let Some(base) = fields.optional(field, Template::parse_file_name)? else { return Ok(None) };
        Ok(Some(Files {
            boundary: base.boundary().into(),
            is_alias,
            index: fields.list("index", NAMES_MAX, values::label)?,
            tries: tries(fields)?,
            precompressed: fields.is_on("precompressed")?,
            base,
        }))
    }
}

fn tries(fields: &Reader<'_>) -> Result<Option<(Vec<Template>, Target)>, InvalidRoute> {
    let mut entries = fields.list("try_files", NAMES_MAX, Target::parse)?;
    let Some(fallback) = entries.pop() else { return Ok(None) };
    let paths: Option<Vec<_>> = entries.iter().map(|entry| entry.template().cloned()).collect();
    match paths.filter(|paths| !paths.is_empty()) {
        Some(paths) => Ok(Some((paths, fallback))),
        None => Err(InvalidRoute::new(
            "try_files",
            "list one or more paths, and then a path, an @ROUTE or =STATUS",
        )),
    }
}
