//! What the Containerfile's last stage would hold: its entry point, its user, and the libraries of its base image.

use std::fs;
use std::os::unix::fs::{chown, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, ensure};
use cluster::tools;
use cluster::wait::eventually;

use super::container::{Container, ContainerSpec, Mount, User, pod_ip};

/// The libraries that Althing may expect of `distroless/cc`.
const BASE_LIBRARIES: [&str; 4] = ["libc.so", "libm.so", "libgcc_s.so", "ld-linux"];

/// The last byte of an address that no pod gets.
const HOST: u8 = 254;

/// The image, with the binary under test.
pub struct Image {
    pub entrypoint: Vec<String>,
    pub user: User,
    /// Its files.
    pub files: Vec<Mount>,
    default_arguments: Vec<String>,
    volume: String,
}

impl Image {
    pub fn describe(binary: &Path) -> anyhow::Result<Image> {
        let text = fs::read_to_string(repository().join("Containerfile"))?;
        let instruction = |name: &str| {
            let arguments = text.lines().rev().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
            arguments.with_context(|| format!("the Containerfile has no {name}"))
        };
        let entrypoint: Vec<String> = serde_json::from_str(instruction("ENTRYPOINT")?)?;
        let (uid, gid) = instruction("USER")?.split_once(':').context("USER is not UID:GID")?;
        let mut files = libraries(binary)?;
        files.push(Mount::read_only(binary, instruction("COPY --from=build /out/althing")?));
        Ok(Image {
            entrypoint,
            user: User { uid: uid.parse()?, gid: gid.parse()?, fs_group: gid.parse()? },
            files,
            default_arguments: serde_json::from_str(instruction("CMD")?)?,
            volume: instruction("VOLUME")?.to_owned(),
        })
    }

    pub fn check(&self) -> anyhow::Result<()> {
        check_build_context()?;
        self.check_default_command()?;
        println!("the build context is a whole workspace, and the image's default command serves etcdctl");
        Ok(())
    }

    fn check_default_command(&self) -> anyhow::Result<()> {
        let dir = tempfile::tempdir()?;
        let (volume, hosts) = (dir.path().join("volume"), dir.path().join("hosts"));
        fs::create_dir(&volume)?;
        chown(&volume, Some(self.user.uid), Some(self.user.gid))?;
        fs::write(&hosts, "127.0.0.1 localhost\n")?;
        let mounts = vec![Mount::writable(&volume, &self.volume), Mount::read_only(&hosts, "/etc/hosts")];
        let container = Container::start(ContainerSpec {
            dir: dir.path().to_owned(),
            ip: pod_ip(HOST),
            user: self.user,
            mounts: [self.files.clone(), mounts].concat(),
            variables: Vec::new(),
            command: [self.entrypoint.clone(), self.default_arguments.clone()].concat(),
        })?;
        let (etcdctl, endpoint) =
            (tools::etcd()?.join("etcdctl"), format!("--endpoints={}:2379", pod_ip(HOST)));
        eventually(|| tools::run(Command::new(&etcdctl).args([&endpoint, "put", "greeting", "hello"])))
            .with_context(|| container.log_tail())
            .map(drop)
    }
}

fn repository() -> PathBuf {
    tools::scripts_dir().join("../..")
}

/// The shared libraries of `binary`, each at its own path.
fn libraries(binary: &Path) -> anyhow::Result<Vec<Mount>> {
    let listed = tools::run(Command::new("ldd").arg(binary))?;
    let paths = listed.split_whitespace().filter(|word| word.starts_with('/'));
    let mount = |path: &str| {
        ensure!(BASE_LIBRARIES.iter().any(|name| path.contains(name)), "the base image may lack {path}");
        Ok(Mount::read_only(Path::new(path), path))
    };
    paths.map(mount).collect()
}

/// Cargo must find every member of the workspace among the paths that `.dockerignore` lets through.
fn check_build_context() -> anyhow::Result<()> {
    let context = tempfile::tempdir()?;
    let rules = fs::read_to_string(repository().join(".dockerignore"))?;
    for path in rules.lines().filter_map(|rule| rule.strip_prefix('!')) {
        symlink(repository().join(path).canonicalize()?, context.path().join(path))?;
    }
    let metadata = ["metadata", "--no-deps", "--offline", "--format-version=1"];
    tools::run(Command::new("cargo").current_dir(context.path()).args(metadata)).map(drop)
}
