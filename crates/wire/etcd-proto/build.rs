//! Compiles `proto/` without a system `protoc`.

use std::error::Error;
use std::path::{Path, PathBuf};
use std::{env, fs};

use prost::Message;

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

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed=proto");
    let descriptors = protox::compile(FILES, ["proto"])?;
    describe_for_gateway()?;
    // The generated servers are for the proxy; ours is dispatched by hand (`grpc`), because they box every call twice.
    tonic_prost_build::configure()
        .build_client(true)
        .build_server(true)
        .bytes(".")
        .compile_fds(descriptors)?;
    Ok(())
}

/// Writes the same description for the JSON gateway, where fields go by etcd's own names: in `proto/` some have another one, so
/// that the generated code reads well, and etcd's as their name in JSON.
fn describe_for_gateway() -> Result<(), Box<dyn Error>> {
    let out = PathBuf::from(env::var("OUT_DIR")?);
    let renamed = out.join("gateway");
    fs::create_dir_all(&renamed)?;
    for file in FILES {
        let text = fs::read_to_string(Path::new("proto").join(file))?;
        let lines: Vec<String> = text.lines().map(with_name_of_json).collect();
        fs::write(renamed.join(file), lines.join("\n"))?;
    }
    fs::write(out.join("gateway.bin"), protox::compile(FILES, [renamed])?.encode_to_vec())?;
    Ok(())
}

/// `string a_b = 1 [json_name = "aB"];` becomes `string aB = 1;`.
fn with_name_of_json(line: &str) -> String {
    let renamed = || {
        let (field, name) = line.split_once(" [json_name = \"")?;
        let name = name.split_once('"')?.0;
        let (field, number) = field.rsplit_once(" = ")?;
        let (kind, _) = field.rsplit_once(' ')?;
        Some(format!("{kind} {name} = {number};"))
    };
    renamed().unwrap_or_else(|| line.to_owned())
}
