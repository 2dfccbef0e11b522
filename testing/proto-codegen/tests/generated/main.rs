//! Generates `crates/wire/etcd-proto/src/generated` from that crate's `proto/`, without a system `protoc`.
//!
//! The output is committed, so that building the product needs no generator.

mod clients;

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use anyhow::ensure;
use prost::Message;

const UPDATE: &str = "UPDATE_PROTO=1 cargo test -p proto-codegen --features generate";

const FILES: [&str; 8] = [
    "auth.proto",
    "mvcc.proto",
    "lease.proto",
    "rpc.proto",
    "lock.proto",
    "election.proto",
    "health.proto",
    "althing.proto",
];

#[test]
fn the_committed_code_is_current() -> anyhow::Result<()> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../crates/wire/etcd-proto");
    let committed = root.join("src/generated");
    if std::env::var_os("UPDATE_PROTO").is_some() {
        fs::create_dir_all(&committed)?;
        generate(&root.join("proto"), &committed)?;
    }
    let fresh = tempfile::tempdir()?;
    generate(&root.join("proto"), fresh.path())?;
    let (expected, found) = (contents(fresh.path())?, contents(&committed)?);
    for name in expected.keys().chain(found.keys()) {
        ensure!(expected.contains_key(name), "src/generated/{name} is no longer generated: delete it");
        ensure!(expected.get(name) == found.get(name), "src/generated/{name} is outdated: run `{UPDATE}`");
    }
    Ok(())
}

fn generate(source: &Path, output: &Path) -> anyhow::Result<()> {
    prost_build::Config::new()
        .bytes(["."])
        .service_generator(Box::new(clients::Generator))
        .out_dir(output)
        .compile_fds(protox::compile(FILES, [source])?)?;
    Ok(fs::write(output.join("descriptors.bin"), descriptors(source)?)?)
}

/// The descriptor set for the JSON gateway and for reflection, in which fields have etcd's own names. In `proto/` some have another
/// name, so that the generated code reads well, and etcd's as their `json_name`.
fn descriptors(source: &Path) -> anyhow::Result<Vec<u8>> {
    let renamed = tempfile::tempdir()?;
    for file in FILES {
        let lines: Vec<String> = fs::read_to_string(source.join(file))?.lines().map(with_json_name).collect();
        fs::write(renamed.path().join(file), lines.join("\n"))?;
    }
    Ok(protox::compile(FILES, [renamed.path()])?.encode_to_vec())
}

/// `string a_b = 1 [json_name = "aB"];` becomes `string aB = 1;`.
fn with_json_name(line: &str) -> String {
    let renamed = || {
        let (field, name) = line.split_once(" [json_name = \"")?;
        let name = name.split_once('"')?.0;
        let (field, number) = field.rsplit_once(" = ")?;
        let (kind, _) = field.rsplit_once(' ')?;
        Some(format!("{kind} {name} = {number};"))
    };
    renamed().unwrap_or_else(|| line.to_owned())
}

fn contents(directory: &Path) -> anyhow::Result<BTreeMap<String, Vec<u8>>> {
    let mut files = BTreeMap::new();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        files.insert(entry.file_name().to_string_lossy().into_owned(), fs::read(entry.path())?);
    }
    Ok(files)
}
