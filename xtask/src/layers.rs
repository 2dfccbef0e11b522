//! Checks that every crate imports only from the folders that its own folder may import, and some crates
//! do not reach certain others even through other crates.
//!
//! Development dependencies are not checked: they are in no shipped build.

mod statics;
mod waiting_tests;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::path::Path;
use std::process::Command;

use anyhow::{Context, ensure};
use serde_json::Value;

use crate::command::{cargo_program, output, root};

/// The folders below `crates/`, lowest first, each with what it may not import although that stands before it. No folder may import a
/// later one, so folders cannot form a cycle. `ARCHITECTURE.md` shows this table.
const FOLDERS: [(&str, &[&str]); 15] = [
    ("base", &[]),
    ("consensus", &[]),
    ("algorithms", &["consensus", "algorithms"]),
    ("machines", &["consensus"]),
    ("wire", &["consensus", "algorithms", "machines"]),
    ("runtime", &["machines"]),
    ("support", &[]),
    ("stores", &["support"]),
    ("frontends", &["support", "frontends"]),
    ("member", &["frontends"]),
    ("recovery", &["frontends"]),
    ("server", &[]),
    ("tools", &[]),
    (
        "simulation",
        &["wire", "runtime", "support", "stores", "frontends", "member", "recovery", "server", "tools"],
    ),
    ("cli", &[]),
];

/// For some crates, the crates that they may not depend on, directly or through other crates.
const MAY_NOT_REACH: [(&str, &[&str]); 1] = [("support/client", &["runtime/node", "runtime/serving"])];

/// The one exception to what [`FOLDERS`] excludes: of the machines, the runtime knows their trait.
const MAY_ALSO_IMPORT: (&str, &str) = ("runtime", "machines/state-machine");

/// Folders whose crates touch no clock, file or socket. Each has a `clippy.toml` that bans the types.
const PURE: [&str; 5] = ["base", "consensus", "algorithms", "machines", "simulation"];

/// Folders whose crates make up a member. A simulation runs several members in one address space.
pub const SERVER: [&str; 6] = ["runtime", "stores", "frontends", "member", "recovery", "server"];

/// Checks the workspace.
///
/// # Errors
/// Lists every forbidden import, every static that simulated members would share, and every test that should be simulated.
pub fn check() -> anyhow::Result<()> {
    let metadata =
        output(Command::new(cargo_program()).args(["metadata", "--no-deps", "--format-version=1"]))?;
    let imports = imports(&serde_json::from_str(&metadata)?)?;
    let mut faults = forbidden_paths(&imports);
    for (importer, imported) in &imports {
        let forbidden = imported.iter().filter(|imported| !may_import(importer, imported));
        faults.extend(forbidden.map(|imported| format!("{importer} may not import {imported}")));
        if SERVER.contains(&folder(importer)) && importer != "runtime/sim-hooks" {
            faults.extend(statics::check(&root().join("crates").join(importer).join("src"))?);
        }
        faults.extend(waiting_tests::check(&root().join("crates").join(importer))?);
        if PURE.contains(&folder(importer))
            && !root().join("crates").join(importer).join("clippy.toml").is_file()
        {
            faults.push(format!("{importer} is pure, and needs a clippy.toml like its neighbours'"));
        }
    }
    ensure!(faults.is_empty(), "{}\nsee ARCHITECTURE.md", faults.join("\n"));
    println!("{} crates import only what their folders allow, and the folders form no cycle", imports.len());
    Ok(())
}

/// For each crate below `crates/`, the crates of the workspace that it depends on. All are named by path, as `runtime/node`.
fn imports(metadata: &Value) -> anyhow::Result<BTreeMap<String, Vec<String>>> {
    let crates = Path::new(metadata["workspace_root"].as_str().context("no workspace root")?).join("crates");
    let relative = |path: &Path| path.strip_prefix(&crates).ok().map(|path| path.display().to_string());
    let mut imports = BTreeMap::new();
    for package in metadata["packages"].as_array().context("no packages")? {
        let manifest = Path::new(package["manifest_path"].as_str().context("no manifest")?);
        let Some(importer) = manifest.parent().and_then(relative) else { continue };
        let dependencies = package["dependencies"].as_array().into_iter().flatten();
        let paths = dependencies.filter(|it| it["kind"] != "dev").filter_map(|it| it["path"].as_str());
        imports.insert(
            importer,
            paths.map(|path| relative(Path::new(path)).unwrap_or(path.to_owned())).collect(),
        );
    }
    Ok(imports)
}

/// The violations of [`MAY_NOT_REACH`], each with a shortest path of imports. A path ends at its first forbidden crate.
fn forbidden_paths(imports: &BTreeMap<String, Vec<String>>) -> Vec<String> {
    let mut faults = Vec::new();
    for (start, forbidden) in MAY_NOT_REACH {
        if !imports.contains_key(start) {
            faults.push(format!("MAY_NOT_REACH names {start}, which does not exist"));
        }
        let (mut seen, mut queue) = (BTreeSet::from([start]), VecDeque::from([(start, start.to_owned())]));
        while let Some((importer, path)) = queue.pop_front() {
            for imported in imports.get(importer).into_iter().flatten().map(String::as_str) {
                if !seen.insert(imported) {
                    continue;
                }
                let path = format!("{path} -> {imported}");
                if forbidden.contains(&imported) {
                    faults.push(format!("{start} may not depend on {imported}: {path}"));
                } else {
                    queue.push_back((imported, path));
                }
            }
        }
    }
    faults
}

fn may_import(importer: &str, imported: &str) -> bool {
    let place = |path| FOLDERS.iter().position(|(name, _)| *name == folder(path));
    let (Some(own), Some(other)) = (place(importer), place(imported)) else { return false };
    let (_, excluded) = FOLDERS[own];
    other <= own && (!excluded.contains(&folder(imported)) || MAY_ALSO_IMPORT == (folder(importer), imported))
}

fn folder(path: &str) -> &str {
    path.split('/').next().unwrap_or(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn imports_point_one_way() {
        assert!(may_import("frontends/etcd-port", "runtime/node"));
        assert!(may_import("runtime/node", "machines/state-machine"));
        assert!(may_import("runtime/serving", "wire/api-types"));
        for (importer, imported) in [
            ("wire/api-types", "runtime/node"),
            ("machines/etcd-machine", "wire/etcd-proto"),
            ("runtime/node", "machines/etcd-machine"),
            ("machines/etcd-machine", "consensus/raft"),
            ("frontends/redis-port", "frontends/etcd-port"),
            ("simulation/checker", "runtime/node"),
            ("support/report", "stores/keyspaces"),
            ("member/config", "frontends/etcd-port"),
            ("recovery/backup", "server/admin"),
            ("server/built-in", "tools/migrate"),
            ("server/built-in", "simulation/checker"),
            ("unknown/thing", "base/types"),
            ("cli/althing", "/repo/e2e"),
        ] {
            assert!(!may_import(importer, imported), "{importer} imports {imported}");
        }
    }

    #[test]
    fn no_two_folders_may_import_each_other() {
        for (place, (lower, _)) in FOLDERS.iter().enumerate() {
            for (higher, _) in &FOLDERS[place + 1..] {
                assert!(
                    !may_import(&format!("{lower}/a"), &format!("{higher}/b")),
                    "{lower} imports {higher}"
                );
            }
        }
    }

    #[test]
    fn the_client_reaches_no_server_crate() {
        let faults = faults_of(&[
            ("support/client", &["wire/api-types", "runtime/tls"]),
            ("runtime/tls", &["runtime/serving"]),
        ]);
        let path = "support/client -> runtime/tls -> runtime/serving";
        assert_eq!(faults, [format!("support/client may not depend on runtime/serving: {path}")]);
    }

    #[test]
    fn a_rule_for_a_renamed_crate_does_not_pass_silently() {
        assert_eq!(faults_of(&[]), ["MAY_NOT_REACH names support/client, which does not exist"]);
    }

    #[test]
    fn only_shipped_dependencies_of_our_crates_count() {
        let metadata = serde_json::json!({ "workspace_root": "/repo", "packages": [
            { "manifest_path": "/repo/xtask/Cargo.toml", "dependencies": [] },
            { "manifest_path": "/repo/crates/base/storage/Cargo.toml", "dependencies": [
                { "kind": null, "path": "/repo/crates/base/types" },
                { "kind": "build", "path": "/repo/e2e" },
                { "kind": "dev", "path": "/repo/crates/cli/report" },
                { "kind": null },
            ] },
        ] });
        let expected = [("base/storage".to_owned(), vec!["base/types".to_owned(), "/repo/e2e".to_owned()])];
        assert_eq!(imports(&metadata).unwrap(), BTreeMap::from(expected));
    }

    fn faults_of(imports: &[(&str, &[&str])]) -> Vec<String> {
        let owned = |(importer, imported): &(&str, &[&str])| {
            (importer.to_string(), imported.iter().map(ToString::to_string).collect())
        };
        forbidden_paths(&imports.iter().map(owned).collect())
    }
}
