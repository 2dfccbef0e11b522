//! What a single site's file inherits from the `http` block that includes it, such as a `deny` or a login.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use crate::syntax::{self, Directive};
use crate::{Severity, directives, listen};

const MAIN_FILE: &str = "nginx.conf";

/// Puts those directives before the file's `own`. The main file is sought in `config_dir`, beside the file, and one directory up.
pub(crate) fn add(own: &mut Vec<Directive>, path: &Path, config_dir: &Path) {
    let absolute = std::path::absolute(path).unwrap_or_default();
    let mut directories = [config_dir].into_iter().chain(absolute.ancestors().skip(1).take(2));
    let Some(mut http) = directories.find_map(|directory| http_block_around(path, directory)) else {
        if let Some(server) = own.iter().find(|directive| directive.name == "server") {
            server.remark(
                Severity::Note,
                format_args!(
                    "no {MAIN_FILE} that includes this file was found, so the routes lack what its http block sets, \
                     such as deny or auth_basic, and no other site's addresses were checked: give its directory with --config-dir"
                ),
            );
        }
        return;
    };
    let own_files = real_files(own);
    let is_foreign =
        |directive: &Directive| real_file(directive).is_none_or(|file| !own_files.contains(&file));
    let other_servers: Vec<_> = http.iter().filter(|it| it.name == "server" && is_foreign(it)).collect();
    listen::spread_dual_stack(own, &other_servers);
    listen::check_beside(own, &other_servers);
    let mut words = String::new();
    syntax::walk(own, &mut |directive| {
        words.extend(directive.args.iter().map(|arg| arg.to_ascii_lowercase()))
    });
    let is_used = |directive: &Directive| match directive.name.as_str() {
        "upstream" => words.contains(&directive.arg(0).to_ascii_lowercase()),
        name => name == "map" || directives::is_inherited(directive),
    };
    http.retain(|directive| is_used(directive) && is_foreign(directive));
    own.splice(..0, http);
}

/// The `http` block of the main file in `directory`, if it includes `path`.
fn http_block_around(path: &Path, directory: &Path) -> Option<Vec<Directive>> {
    let main = syntax::read(&directory.join(MAIN_FILE), directory).ok()?;
    let http = main.into_iter().find(|directive| directive.name == "http")?.block?;
    real_files(&http).contains(&path.canonicalize().ok()?).then_some(http)
}

fn real_files(block: &[Directive]) -> BTreeSet<PathBuf> {
    block.iter().filter_map(real_file).collect()
}

fn real_file(directive: &Directive) -> Option<PathBuf> {
    Path::new(directive.file()).canonicalize().ok()
}
