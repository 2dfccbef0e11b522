//! tonic's clients, which the tests of `etcd` still use.

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo::rerun-if-changed=proto");
    let files = ["rpc.proto", "lock.proto", "election.proto", "health.proto", "althing.proto"];
    let mut builder = tonic_prost_build::configure().build_server(false);
    for package in ["etcdserverpb", "v3lockpb", "v3electionpb", "althingpb"] {
        builder = builder.extern_path(format!(".{package}"), format!("crate::{package}"));
    }
    Ok(builder
        .extern_path(".grpc.health.v1", "crate::health")
        .compile_fds(protox::compile(files, ["proto"])?)?)
}
