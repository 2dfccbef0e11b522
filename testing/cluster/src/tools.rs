//! Programs from elsewhere that the suites need, installed below `target/tools` by their own package managers.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, bail, ensure};
use consensus_dispatch::ProtocolName;

/// Sets the clock of a process that preloads it; from Debian's `libfaketime`.
pub const LIBFAKETIME: &str = if cfg!(target_arch = "aarch64") {
    "/usr/lib/aarch64-linux-gnu/faketime/libfaketimeMT.so.1"
} else {
    "/usr/lib/x86_64-linux-gnu/faketime/libfaketimeMT.so.1"
};

/// The Debian release whose programs are unpacked: the first with etcd 3.5.
const DEBIAN: &str = "trixie";
const DEBIAN_ARCHIVE: &str =
    "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] http://deb.debian.org/debian";

/// The release of Kubernetes that is tried.
const KUBERNETES: &str = "1.34";

/// Where Debian puts each major version of PostgreSQL.
const POSTGRESQL: &str = "/usr/lib/postgresql";

/// Where Debian's packages put the sources of Go's libraries.
const GO_LIBRARIES: &str = "/usr/share/gocode";

/// The flag that says which program is tested.
#[derive(Clone, Debug, clap::Args)]
pub struct BinaryArgs {
    /// The althing binary under test [default: the one beside this program]
    #[arg(long, global = true, value_name = "FILE")]
    althing: Option<PathBuf>,
}

/// Flags that say what is tested.
#[derive(Clone, Debug, clap::Args)]
pub struct AlthingArgs {
    #[command(flatten)]
    binary: BinaryArgs,
    /// The protocol that its clusters run
    #[arg(long, global = true, value_name = "PROTOCOL", default_value_t)]
    consensus: ProtocolName,
}

/// What is tested.
#[derive(Clone, Debug)]
pub struct Althing {
    /// The program.
    pub binary: PathBuf,
    /// What its clusters run.
    pub consensus: ProtocolName,
}

impl BinaryArgs {
    /// Finds the program.
    ///
    /// # Errors
    /// If there is none.
    pub fn find(&self) -> anyhow::Result<PathBuf> {
        let path = match &self.althing {
            Some(path) => path.clone(),
            None => std::env::current_exe()?.with_file_name("althing"),
        };
        ensure!(
            path.is_file(),
            "no althing binary at {}: build it, or name another with --althing",
            path.display()
        );
        Ok(path.canonicalize()?)
    }
}

impl AlthingArgs {
    /// Finds what is to be tested.
    ///
    /// # Errors
    /// If there is no such program.
    pub fn find(&self) -> anyhow::Result<Althing> {
        Ok(Althing { binary: self.binary.find()?, consensus: self.consensus })
    }

    /// Which protocol is to be tested.
    pub fn consensus(&self) -> ProtocolName {
        self.consensus
    }
}

impl Althing {
    /// How many nodes a cluster has that survives one fault.
    pub fn nodes(&self) -> usize {
        self.consensus.nodes().into()
    }
}

/// Returns a directory that holds real `etcd` and `etcdctl` of release 3.5, fetching them on first use.
///
/// # Errors
/// If the packages cannot be had.
pub fn etcd() -> anyhow::Result<PathBuf> {
    debian_programs(&["etcd-server", "etcd-client"])
}

/// Returns a directory that holds the jars of ZooKeeper 3.9, fetching them on first use. They need the package `zookeeper`.
///
/// # Errors
/// If the package cannot be had.
pub fn zookeeper_jars() -> anyhow::Result<PathBuf> {
    Ok(debian_programs(&["libzookeeper-java"])?.with_file_name("share/java"))
}

/// The variables that tell etcdctl to show these certificates.
pub fn etcdctl_certificates(shown: &tls::Options) -> [(&'static str, String); 3] {
    let files = [
        ("ETCDCTL_CACERT", &shown.trusted_ca_file),
        ("ETCDCTL_CERT", &shown.cert_file),
        ("ETCDCTL_KEY", &shown.key_file),
    ];
    files.map(|(variable, file)| (variable, file.clone().unwrap_or_default().display().to_string()))
}

/// Returns a directory that holds `prometheus` and `promtool`, fetching them on first use.
///
/// # Errors
/// If the package cannot be had.
pub fn prometheus() -> anyhow::Result<PathBuf> {
    debian_programs(&["prometheus", "promtool"])
}

/// Returns a directory that holds the programs of a Kubernetes control plane, and `kubectl`, fetching them on first use.
///
/// # Errors
/// If the packages cannot be had.
pub fn kubernetes() -> anyhow::Result<PathBuf> {
    let [server, client] = ["server", "client"].map(|part| format!("kubernetes-{part}={KUBERNETES}"));
    conda_programs(&format!("kubernetes-{KUBERNETES}"), &[&server, &client])
}

/// Returns a directory that holds the programs of conda-forge's `packages`, fetching them into the environment `name` on first use.
///
/// # Errors
/// If the packages cannot be had.
pub fn conda_programs(name: &str, packages: &[&str]) -> anyhow::Result<PathBuf> {
    let (_lock, prefix) = (lock(name)?, tools_dir()?.join(name));
    if !prefix.join("conda-meta/history").is_file() {
        run(Command::new("micromamba")
            .args(["create", "--yes", "--quiet", "--channel", "conda-forge", "--prefix"])
            .arg(&prefix)
            .args(packages))
        .context("micromamba is needed: see https://mamba.readthedocs.io")?;
    }
    Ok(prefix.join("bin"))
}

/// Returns the directory of PostgreSQL's server programs, installing them on first use.
///
/// # Errors
/// If the package cannot be had.
pub fn postgresql() -> anyhow::Result<PathBuf> {
    let newest = || {
        let versions = fs::read_dir(POSTGRESQL).ok()?.flatten().map(|version| version.path().join("bin"));
        versions.filter(|bin| bin.join("initdb").is_file()).max()
    };
    if newest().is_none() {
        install(&["postgresql"])?;
    }
    newest().with_context(|| format!("no server below {POSTGRESQL}"))
}

/// Returns MariaDB's server program, installing it on first use. These two packages start no service.
///
/// # Errors
/// If they cannot be had.
pub fn mariadb() -> anyhow::Result<PathBuf> {
    let server = PathBuf::from("/usr/sbin/mariadbd");
    if !server.is_file() || !Path::new("/usr/bin/mariadb").is_file() {
        install(&["mariadb-server-core", "mariadb-client-core"])?;
    }
    Ok(server)
}

/// Installs Debian packages.
///
/// # Errors
/// If apt fails.
pub fn install(packages: &[&str]) -> anyhow::Result<()> {
    let _lock = lock("apt")?;
    run(Command::new("apt-get").arg("update"))
        .and_then(|_| run(Command::new("apt-get").args(["install", "--yes"]).args(packages)))
        .map(drop)
        .with_context(|| format!("Debian's {} must be installed", packages.join(" and ")))
}

/// Returns a directory that holds the programs of `packages`. They are unpacked, not installed: that would start services, and
/// the machine may be of another release.
fn debian_programs(packages: &[&str]) -> anyhow::Result<PathBuf> {
    unpack_debian(DEBIAN, "debian", packages)
}

/// Returns Consul 1.8.7, from the last release of Debian that has Consul, fetching it on first use.
///
/// # Errors
/// If the package cannot be had.
pub fn consul() -> anyhow::Result<PathBuf> {
    Ok(unpack_debian("bullseye", "debian-bullseye", &["consul"])?.join("consul"))
}

fn unpack_debian(release: &str, folder: &str, packages: &[&str]) -> anyhow::Result<PathBuf> {
    let (_lock, prefix) = (lock(folder)?, tools_dir()?.join(folder));
    let marker = prefix.join(packages.join("-"));
    if !marker.is_file() {
        fs::create_dir_all(prefix.join("lists/partial"))?;
        fs::write(prefix.join("sources.list"), format!("{DEBIAN_ARCHIVE} {release} main"))?;
        let apt = |arguments: &[&str]| {
            run(Command::new("apt-get")
                .current_dir(&prefix)
                .args(["--option", &format!("Dir::Etc::SourceList={}/sources.list", prefix.display())])
                .args(["--option", "Dir::Etc::SourceParts=-"])
                .args(["--option", "Acquire::Languages=none"])
                .args(["--option", &format!("Dir::State::Lists={}/lists", prefix.display())])
                .args(["--option", &format!("Dir::Cache={}", prefix.display())])
                .args(arguments))
            .context("apt is needed, with the keys of Debian's archive")
        };
        apt(&["update"])?;
        apt(&[&["download"], packages].concat())?;
        for package in packages {
            let unpack = format!("dpkg-deb --extract {package}_*.deb .");
            run(Command::new("bash").current_dir(&prefix).args(["-c", &unpack]))?;
        }
        fs::write(&marker, "")?;
    }
    Ok(prefix.join("usr").join("bin"))
}

/// Returns a Python interpreter of the virtual environment `name`, which has `packages`.
///
/// # Errors
/// If it cannot be made.
pub fn python_with(name: &str, packages: &[&str]) -> anyhow::Result<PathBuf> {
    virtual_environment("python3", name, packages)
}

/// The same on the system's Python, which every user may run. The first one on `PATH` may be in a private home directory.
///
/// # Errors
/// If it cannot be made.
pub fn system_python_with(name: &str, packages: &[&str]) -> anyhow::Result<PathBuf> {
    virtual_environment("/usr/bin/python3", name, packages).context("Debian's package python3-venv is needed")
}

fn virtual_environment(base: &str, name: &str, packages: &[&str]) -> anyhow::Result<PathBuf> {
    let (_lock, venv) = (lock(name)?, tools_dir()?.join(name));
    let python = venv.join("bin").join("python");
    let marker = venv.join("installed");
    let wanted = packages.join(" ");
    if fs::read_to_string(&marker).unwrap_or_default() != wanted {
        run(Command::new(base).args(["-m", "venv", "--clear"]).arg(&venv))?;
        run(Command::new(&python).args(["-m", "pip", "install", "--quiet", "--no-compile"]).args(packages))?;
        fs::write(&marker, wanted)?;
    }
    Ok(python)
}

/// Returns a directory whose `node_modules` has `packages`.
///
/// # Errors
/// If npm cannot install them.
pub fn node_modules_with(packages: &[&str]) -> anyhow::Result<PathBuf> {
    let (_lock, dir) = (lock("node")?, tools_dir()?.join("node"));
    let marker = dir.join("installed");
    let wanted = packages.join(" ");
    if fs::read_to_string(&marker).unwrap_or_default() != wanted {
        fs::create_dir_all(&dir)?;
        fs::write(dir.join("package.json"), "{\"private\": true}")?;
        run(Command::new("npm")
            .current_dir(&dir)
            .args(["install", "--silent", "--no-audit", "--no-fund"])
            .args(packages))?;
        fs::write(&marker, wanted)?;
    }
    Ok(dir)
}

/// Returns the program that Go makes of one file and the libraries that Debian packages.
///
/// # Errors
/// If there is no Go, or it does not compile.
pub fn go_program(source: &Path) -> anyhow::Result<PathBuf> {
    let program = tools_dir()?.join(source.file_stem().context("a source file has a name")?);
    run(Command::new("go")
        .envs([("GO111MODULE", "off"), ("GOPATH", GO_LIBRARIES)])
        .args(["build", "-o"])
        .args([&program, source]))
    .context("golang-go and golang-etcd-server-dev are needed")?;
    Ok(program)
}

/// Returns a copy of what a crate's authors published, their tests included. Its files are newer than the published ones only
/// where somebody has changed them.
///
/// # Errors
/// If cargo cannot fetch it.
pub fn crate_source(name: &str, version: &str) -> anyhow::Result<PathBuf> {
    let (fetched, copy) = (tools_dir()?.join("fetched"), tools_dir()?.join(name));
    fs::create_dir_all(fetched.join("src"))?;
    fs::write(fetched.join("src").join("lib.rs"), "")?;
    let manifest = format!(
        "[package]\nname = \"fetched\"\nedition = \"2024\"\n[dependencies]\n{name} = \"={version}\"\n"
    );
    fs::write(fetched.join("Cargo.toml"), manifest)?;
    let metadata =
        run(Command::new("cargo").current_dir(&fetched).args(["metadata", "--format-version", "1"]))?;
    let metadata: serde_json::Value = serde_json::from_str(&metadata)?;
    let packages = metadata["packages"].as_array().into_iter().flatten();
    let manifest =
        packages.filter(|package| package["name"] == name).find_map(|p| p["manifest_path"].as_str());
    let published =
        manifest.and_then(|path| Path::new(path).parent()).context("cargo fetched something else")?;
    run(Command::new("cp")
        .args(["--recursive", "--preserve=timestamps", "--no-target-directory"])
        .args([published, &copy]))?;
    Ok(copy)
}

/// The directory of the suites' scripts.
pub fn scripts_dir() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).with_file_name("e2e")
}

/// Runs a command to its end.
///
/// # Errors
/// If it cannot be started or fails; its output is in the message.
pub fn run(command: &mut Command) -> anyhow::Result<String> {
    let output = command.output().with_context(|| format!("cannot start {command:?}"))?;
    let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
    if !output.status.success() {
        bail!(
            "{command:?} ended with {}:\n{stdout}{}",
            output.status,
            String::from_utf8_lossy(&output.stderr)
        );
    }
    Ok(stdout)
}

/// Where these programs are kept.
///
/// # Errors
/// If it cannot be made.
pub fn tools_dir() -> anyhow::Result<PathBuf> {
    let target = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../../target/tools");
    fs::create_dir_all(&target).with_context(|| format!("cannot create {}", target.display()))?;
    Ok(target.canonicalize()?)
}

/// Keeps suites that run side by side from installing the same thing at once.
fn lock(name: &str) -> anyhow::Result<fs::File> {
    let file = fs::File::create(tools_dir()?.join(format!("{name}.lock")))?;
    file.lock().with_context(|| format!("cannot lock {name}"))?;
    Ok(file)
}
