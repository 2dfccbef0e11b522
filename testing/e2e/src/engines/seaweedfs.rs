//! SeaweedFS as an S3 bucket for other checks.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use cluster::{free_ports, tools};

use super::service::Service;

const PACKAGE: &str = "seaweedfs=4.18";
const BUCKET: &str = "/files";
const IDENTITIES: &str = r#"{"identities": [{"name": "app", "credentials": [{"accessKey": "app", "secretKey": "secret"}], "actions": ["Admin"]}]}"#;
const SIGNING_FLAGS: [&str; 6] = [
    "--aws-sigv4",
    "aws:amz:us-east-1:s3",
    "--user",
    "app:secret",
    "--header",
    "x-amz-content-sha256: UNSIGNED-PAYLOAD",
];
/// In the order of their ports.
const ROLES: [&str; 4] = ["s3", "master", "volume", "filer"];

/// The directory of `weed`, which is installed on first use.
pub(super) fn programs() -> anyhow::Result<PathBuf> {
    tools::conda_programs("seaweedfs", &[PACKAGE])
}

/// The S3 bucket `files` on loopback, in a SeaweedFS that keeps its own metadata.
pub(crate) struct Bucket {
    _server: Service,
    ports: Vec<(u16, u16)>,
    _dir: tempfile::TempDir,
}

impl Bucket {
    pub(crate) fn start() -> anyhow::Result<Bucket> {
        let weed = programs()?.join("weed");
        let (dir, ports) = (tempfile::tempdir()?, free_ports(ROLES.len())?);
        fs::write(dir.path().join("s3.json"), IDENTITIES)?;
        let mut server = start(&weed, dir.path(), &ports)?;
        server.retry("creates a bucket", |server| s3(server, BUCKET, &["--request", "PUT"]))?;
        Ok(Bucket { _server: server, ports, _dir: dir })
    }

    /// What a client needs to reach it, and nothing else.
    pub(crate) fn variables(&self) -> [(&'static str, String); 5] {
        let endpoint = format!("http://127.0.0.1:{}", self.ports[0].0);
        [
            ("AWS_ENDPOINT_URL", endpoint.clone()),
            ("AWS_ENDPOINT_URL_S3", endpoint),
            ("AWS_ACCESS_KEY_ID", "app".to_owned()),
            ("AWS_SECRET_ACCESS_KEY", "secret".to_owned()),
            ("NO_PROXY", "127.0.0.1".to_owned()),
        ]
    }
}

impl Drop for Bucket {
    fn drop(&mut self) {
        remove_sockets(&self.ports);
    }
}

/// SeaweedFS has no flag for where these go.
fn remove_sockets(ports: &[(u16, u16)]) {
    for (role, (_, grpc)) in ROLES.into_iter().zip(ports) {
        drop(fs::remove_file(format!("/tmp/seaweedfs-{role}-grpc-{grpc}.sock")));
    }
}

fn s3(server: &Service, path: &str, flags: &[&str]) -> anyhow::Result<String> {
    server.curl(path, &[&SIGNING_FLAGS, flags].concat())
}

/// A master, a volume server, a filer and an S3 gateway in one process. Each has an HTTP port and a gRPC port.
fn start(weed: &Path, dir: &Path, ports: &[(u16, u16)]) -> anyhow::Result<Service> {
    let mut command = Command::new(weed);
    command.env_clear().env("TMPDIR", dir).args(["server", "-dir=.", "-ip=127.0.0.1", "-ip.bind=127.0.0.1"]);
    command.args(["-master.telemetry=false", "-master.volumeSizeLimitMB=64", "-volume.max=30"]);
    command.args(["-filer", "-filer.localSocket=filer.sock"]);
    command.args([
        "-s3",
        "-s3.config=s3.json",
        "-s3.ip.bind=127.0.0.1",
        "-s3.localSocket=s3.sock",
        "-s3.port.iceberg=0",
    ]);
    for (role, (http, grpc)) in ROLES.into_iter().zip(ports) {
        command.args([format!("-{role}.port={http}"), format!("-{role}.port.grpc={grpc}")]);
    }
    Service::start("seaweedfs", dir, ports[0].0, &mut command)
}
