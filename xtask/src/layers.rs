//! `cargo xtask layers`: every crate imports only from the folders that its own folder may import, and some crates
//! do not reach certain folders even through other crates.
//!
//! Development dependencies are not checked: they are in no shipped build.

mod statics;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::path::Path;
use std::process::Command;

use anyhow::{Context, ensure};
use serde_json::Value;

use crate::command::{cargo_program, output, root};

/// For each folder below `crates/`, the folders that its crates may import. `ARCHITECTURE.md` shows this table.
const MAY_IMPORT: [(&str, &[&str]); 13] = [
    ("base", &["base"]),
    ("consensus", &["base", "consensus"]),
    ("algorithms", &["base"]),
    ("machines", &["base", "algorithms", "machines"]),
    ("wire", &["base", "wire"]),
    ("runtime", &["base", "consensus", "algorithms", "wire", "runtime"]),
    ("stores", &["base", "consensus", "algorithms", "machines", "wire", "runtime", "stores"]),
    ("frontends", &["base", "consensus", "algorithms", "machines", "wire", "runtime", "stores"]),
    (
        "tools",
        &["base", "consensus", "algorithms", "machines", "wire", "runtime", "stores", "frontends", "tools"],
    ),
    (
        "recovery",
        &["base", "consensus", "algorithms", "machines", "wire", "runtime", "stores", "tools", "recovery"],
    ),
    (
        "server",
        &[
            "base",
            "consensus",
            "algorithms",
            "machines",
            "wire",
            "runtime",
            "stores",
            "frontends",
            "tools",
            "recovery",
            "server",
        ],
    ),
    ("simulation", &["base", "consensus", "algorithms", "machines", "simulation"]),
    (
        "cli",
        &[
            "base",
            "consensus",
            "algorithms",
            "machines",
            "wire",
            "runtime",
            "stores",
            "frontends",
            "tools",
            "recovery",
            "server",
            "simulation",
            "cli",
        ],
    ),
];

/// For some crates and folders, the folders and crates that they may not depend on, directly or through other crates.
const MAY_NOT_REACH: [(&str, &[&str]); 4] = [
    ("support/client", &["stores", "frontends", "runtime/node", "runtime/serving"]),
    ("member/member", &["frontends"]),
    ("server", &["tools/migrate"]),
    ("recovery", &["tools/migrate"]),
];

/// Single crates that a folder may import besides.
const MAY_ALSO_IMPORT: [(&str, &str); 4] = [
    // Of the machines, only their trait.
    ("runtime", "machines/state-machine"),
    // The client for directories and S3, which members and the command line share.
    ("tools", "recovery/destination"),
    // What a service is started with.
    ("recovery", "member/config"),
    ("recovery", "member/member"),
];

/// Folders whose crates touch no clock, file or socket. Each has a `clippy.toml` that bans the types.
const PURE: [&str; 5] = ["base", "consensus", "algorithms", "machines", "simulation"];

/// Folders whose crates make up a member. A simulation runs several members in one address space.
pub const SERVER: [&str; 5] = ["runtime", "stores", "frontends", "recovery", "server"];

/// Checks the workspace.
///
/// # Errors
/// Lists every forbidden import, and every static that simulated members would share.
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
        if PURE.contains(&folder(importer))
            && !root().join("crates").join(importer).join("clippy.toml").is_file()
        {
            faults.push(format!("{importer} is pure, and needs a clippy.toml like its neighbours'"));
        }
    }
    ensure!(faults.is_empty(), "{}\nsee ARCHITECTURE.md", faults.join("\n"));
    println!("{} crates import only what their folders allow", imports.len());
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
    let mut rules = Vec::new();
    for (subject, forbidden) in MAY_NOT_REACH {
        let before = rules.len();
        let starts = imports.keys().filter(|name| *name == subject || folder(name) == subject);
        rules.extend(starts.map(|start| (start.as_str(), forbidden)));
        if rules.len() == before {
            faults.push(format!("MAY_NOT_REACH names {subject}, which does not exist"));
        }
    }
    for (start, forbidden) in rules {
        let (mut seen, mut queue) = (BTreeSet::from([start]), VecDeque::from([(start, start.to_owned())]));
        while let Some((importer, path)) = queue.pop_front() {
            for imported in imports.get(importer).into_iter().flatten().map(String::as_str) {
                if !seen.insert(imported) {
                    continue;
                }
                let path = format!("{path} -> {imported}");
                if forbidden.contains(&imported) || forbidden.contains(&folder(imported)) {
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
    let allowed = MAY_IMPORT.iter().find(|(name, _)| *name == folder(importer));
    MAY_ALSO_IMPORT.contains(&(folder(importer), imported))
        || allowed.is_some_and(|(_, folders)| folders.contains(&folder(imported)))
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
            ("unknown/thing", "base/types"),
            ("cli/althing", "/repo/e2e"),
        ] {
            assert!(!may_import(importer, imported), "{importer} imports {imported}");
        }
    }

    #[test]
    fn the_client_reaches_no_server_crate() {
        let faults = faults_of(&[
            ("support/client", &["wire/api-types", "support/report", "runtime/tls"]),
            ("support/report", &["stores/keyspaces"]),
            ("runtime/tls", &["runtime/serving"]),
            ("stores/keyspaces", &["runtime/node"]),
            ("member/member", &[]),
        ]);
        assert_eq!(
            faults,
            [
                "support/client may not depend on stores/keyspaces: support/client -> support/report -> stores/keyspaces",
                "support/client may not depend on runtime/serving: support/client -> runtime/tls -> runtime/serving",
            ]
        );
    }

    #[test]
    fn a_member_reaches_stores_but_no_front_end() {
        let faults = faults_of(&[
            ("support/client", &[]),
            ("member/member", &["stores/keyspaces", "member/config"]),
            ("member/config", &["frontends/etcd-port"]),
        ]);
        let path = "member/member -> member/config -> frontends/etcd-port";
        assert_eq!(faults, [format!("member/member may not depend on frontends/etcd-port: {path}")]);
    }

    #[test]
    fn no_part_of_a_member_reaches_the_importers() {
        let faults = faults_of(&[
            ("support/client", &[]),
            ("member/member", &[]),
            ("server/built-in", &["recovery/backup"]),
            ("recovery/backup", &["tools/migrate"]),
        ]);
        assert_eq!(
            faults,
            [
                "server/built-in may not depend on tools/migrate: server/built-in -> recovery/backup -> tools/migrate",
                "recovery/backup may not depend on tools/migrate: recovery/backup -> tools/migrate",
            ]
        );
    }

    #[test]
    fn a_rule_for_a_renamed_crate_does_not_pass_silently() {
        assert_eq!(
            faults_of(&[("support/client", &[]), ("member/config", &[])]),
            ["MAY_NOT_REACH names member/member, which does not exist"]
        );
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
        let mut imports: BTreeMap<_, _> = imports.iter().map(owned).collect();
        imports.entry("recovery/replica-reader".to_owned()).or_default();
        forbidden_paths(&imports)
    }
}
