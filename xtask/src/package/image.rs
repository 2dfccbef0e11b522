//! The container image, as an OCI archive. It needs no container engine and no base image.
//!
//! Its one layer holds the binary, its licence notices, the shared libraries that it was linked against, and Mozilla's CA certificates.
//! The user, the command and the other settings are those of the Containerfile, so both images run alike. The same files give the same digest.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, bail, ensure};
use serde_json::{Map, Value, json};

use super::{VERSION, install, notices};
use crate::command::{output, root, run, sha256};

/// The name under which `docker load` and `ctr images import` store the image.
const REPOSITORY: &str = "docker.io/library/althing";

/// Debian's copy of Mozilla's list. The bundle in `/etc/ssl` may also hold private CAs of the build machine.
const PUBLIC_AUTHORITIES: &str = "/usr/share/ca-certificates/mozilla";

/// The Debian packages whose files the image holds, and the shared libraries that each provides.
const PACKAGES: [(&str, &[&str]); 3] = [
    ("libc6", &["libc.so", "libm.so", "ld-linux"]),
    ("libgcc-s1", &["libgcc_s.so"]),
    ("ca-certificates", &[]),
];

/// From this release on, glibc resolves names without loading further libraries.
const GLIBC_MIN: (u32, u32) = (2, 34);

/// Keeps the build's time, user and order of files out of an archive.
const REPRODUCIBLE: [&str; 4] = ["--sort=name", "--mtime=@0", "--numeric-owner", "--format=gnu"];

/// Writes the image of the tree installed below `prefix`, whose binary needs `glibc`, to `archive`.
///
/// # Errors
/// The build machine is not Debian 12, Ubuntu 22.04 or a later one, or the binary needs an unknown library.
pub fn build(prefix: &Path, glibc: (u32, u32), archive: &Path) -> anyhow::Result<()> {
    ensure!(glibc >= GLIBC_MIN, "the image needs a binary that was linked against glibc 2.34 or later");
    let settings = Settings::parse(&fs::read_to_string(root().join("Containerfile"))?)?;
    let scratch = tempfile::tempdir()?;
    let (files, layer) = (scratch.path().join("files"), scratch.path().join("layer.tar"));
    stage(prefix, &settings, &files)?;
    pack_layer(&files, &settings, &layer)?;
    let layout = scratch.path().join("layout");
    write_layout(&layer, &settings, &layout)?;
    run(tar("--create", archive, &layout, "0", "0").args([
        "blobs",
        "index.json",
        "manifest.json",
        "oci-layout",
    ]))
}

/// Unpacks the files of the image `archive` into `dir`.
///
/// # Errors
/// It is not an image that [`build`] wrote.
pub fn unpack(archive: &Path, dir: &Path) -> anyhow::Result<()> {
    let layout = tempfile::tempdir()?;
    run(Command::new("tar").arg("-xf").arg(archive).arg("-C").arg(layout.path()))?;
    let manifest: Value = serde_json::from_slice(&fs::read(layout.path().join("manifest.json"))?)?;
    let layer = manifest[0]["Layers"][0].as_str().context("the image has no layer")?;
    run(Command::new("tar").arg("-xf").arg(layout.path().join(layer)).arg("-C").arg(dir))
}

/// What the last stage of the Containerfile says about running the image.
#[derive(Debug, PartialEq)]
struct Settings {
    uid: String,
    gid: String,
    working_dir: String,
    volume: String,
    ports: Vec<String>,
    entrypoint: Vec<String>,
    arguments: Vec<String>,
}

impl Settings {
    fn parse(containerfile: &str) -> anyhow::Result<Settings> {
        let stage = containerfile.rsplit("\nFROM ").next().unwrap_or(containerfile);
        let instruction = |name: &str| {
            let arguments = stage.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
            arguments.with_context(|| format!("the Containerfile's last stage has no {name}"))
        };
        let (uid, gid) = instruction("USER")?.split_once(':').context("USER is not UID:GID")?;
        Ok(Settings {
            uid: uid.to_owned(),
            gid: gid.to_owned(),
            working_dir: instruction("WORKDIR")?.to_owned(),
            volume: instruction("VOLUME")?.to_owned(),
            ports: instruction("EXPOSE")?.split(' ').map(|port| format!("{port}/tcp")).collect(),
            entrypoint: serde_json::from_str(instruction("ENTRYPOINT")?)?,
            arguments: serde_json::from_str(instruction("CMD")?)?,
        })
    }

    /// The member `config` of the image's configuration.
    fn to_config(&self) -> Value {
        let ports: Map<String, Value> = self.ports.iter().map(|port| (port.clone(), json!({}))).collect();
        json!({
            "User": format!("{}:{}", self.uid, self.gid),
            "Env": ["PATH=/usr/local/bin"],
            "WorkingDir": self.working_dir,
            "Volumes": { self.volume.as_str(): {} },
            "ExposedPorts": ports,
            "Entrypoint": self.entrypoint,
            "Cmd": self.arguments,
            "Labels": {
                "org.opencontainers.image.title": "Althing",
                "org.opencontainers.image.version": VERSION,
            },
        })
    }
}

/// Lays out the image's files below `files`.
fn stage(prefix: &Path, settings: &Settings, files: &Path) -> anyhow::Result<()> {
    let binary = &prefix.join("bin/althing");
    let put = |path: &str, contents: &[u8], mode| install(&files.join(relative(path)), contents, mode);
    let read = |path: &str| fs::read(path).with_context(|| format!("the image needs {path}"));
    put(settings.entrypoint.first().context("ENTRYPOINT is empty")?, &fs::read(binary)?, 0o755)?;
    for library in libraries(&output(Command::new("ldd").arg(binary))?)? {
        put(library, &read(library)?, 0o755)?;
    }
    put("/etc/ssl/certs/ca-certificates.crt", &public_authorities()?, 0o644)?;
    let Settings { uid, gid, volume, .. } = settings;
    let users = format!("root:x:0:0::/:/sbin/nologin\nalthing:x:{uid}:{gid}::{volume}:/sbin/nologin\n");
    put("/etc/passwd", users.as_bytes(), 0o644)?;
    put("/etc/group", format!("root:x:0:\nalthing:x:{gid}:\n").as_bytes(), 0o644)?;
    put("/etc/nsswitch.conf", b"hosts: files dns\n", 0o644)?;
    put("/usr/share/doc/althing/copyright", &fs::read(root().join("LICENSE"))?, 0o644)?;
    run(Command::new("cp")
        .arg("-R")
        .args([prefix.join(notices::PLACE), files.join("usr").join(notices::PLACE)]))?;
    // Scanners for vulnerabilities look for the distribution and its packages in these places.
    put("/etc/os-release", &read("/etc/os-release")?, 0o644)?;
    for (package, _) in PACKAGES {
        let status = output(Command::new("dpkg-query").args(["--status", package]))?;
        put(&format!("/var/lib/dpkg/status.d/{package}"), status.as_bytes(), 0o644)?;
        let copyright = format!("/usr/share/doc/{package}/copyright");
        put(&copyright, &read(&copyright)?, 0o644)?;
    }
    for directory in ["/tmp", volume.as_str()] {
        fs::create_dir_all(files.join(relative(directory)))?;
    }
    run(Command::new("chmod").args(["-R", "u=rwX,go=rX"]).arg(files))?;
    run(Command::new("chmod").arg("1777").arg(files.join("tmp")))
}

fn relative(path: &str) -> &str {
    path.trim_start_matches('/')
}

/// The paths in the output of `ldd`. Each must belong to one of [`PACKAGES`], whose licences the image carries.
fn libraries(listed: &str) -> anyhow::Result<Vec<&str>> {
    if let Some(line) = listed.lines().find(|line| line.contains("not found")) {
        bail!("this machine lacks a library of the binary: {}", line.trim());
    }
    let paths: Vec<&str> = listed.split_whitespace().filter(|word| word.starts_with('/')).collect();
    for path in &paths {
        let is_known = PACKAGES.iter().flat_map(|(_, names)| *names).any(|name| path.contains(name));
        ensure!(is_known, "the binary needs {path}, whose package is not among those of the image");
    }
    Ok(paths)
}

fn public_authorities() -> anyhow::Result<Vec<u8>> {
    let listed = fs::read_dir(PUBLIC_AUTHORITIES).context("the image needs the package ca-certificates")?;
    let paths: BTreeSet<PathBuf> = listed.map(|entry| Ok(entry?.path())).collect::<anyhow::Result<_>>()?;
    let mut bundle = Vec::new();
    for path in paths {
        bundle.extend(fs::read(path)?.trim_ascii_end());
        bundle.push(b'\n');
    }
    Ok(bundle)
}

/// Root owns everything but the volume.
fn pack_layer(files: &Path, settings: &Settings, layer: &Path) -> anyhow::Result<()> {
    let volume = format!("./{}", relative(&settings.volume));
    run(tar("--create", layer, files, "0", "0").args(["--exclude", &volume, "."]))?;
    run(tar("--append", layer, files, &settings.uid, &settings.gid).arg(&volume))
}

fn tar(operation: &str, archive: &Path, directory: &Path, uid: &str, gid: &str) -> Command {
    let mut command = Command::new("tar");
    command.args([operation, "--owner", uid, "--group", gid]).args(REPRODUCIBLE);
    command.arg("--file").arg(archive).arg("--directory").arg(directory);
    command
}

/// Writes an OCI image layout, and the `manifest.json` that `docker load` reads.
fn write_layout(layer: &Path, settings: &Settings, layout: &Path) -> anyhow::Result<()> {
    let uncompressed_digest = format!("sha256:{}", sha256(layer)?);
    run(Command::new("gzip").arg("--no-name").arg(layer))?;
    let layer = Blob::store(layout, "layer.v1.tar+gzip", &fs::read(layer.with_extension("tar.gz"))?)?;
    let config = json!({
        "architecture": architecture()?,
        "os": "linux",
        "config": settings.to_config(),
        "rootfs": { "type": "layers", "diff_ids": [uncompressed_digest] },
    });
    let config = Blob::store(layout, "config.v1+json", config.to_string().as_bytes())?;
    let manifest = json!({
        "schemaVersion": 2,
        "mediaType": "application/vnd.oci.image.manifest.v1+json",
        "config": config.descriptor(),
        "layers": [layer.descriptor()],
    });
    let mut manifest = Blob::store(layout, "manifest.v1+json", manifest.to_string().as_bytes())?.descriptor();
    let name = format!("{REPOSITORY}:{VERSION}");
    manifest["annotations"] =
        json!({ "org.opencontainers.image.ref.name": VERSION, "io.containerd.image.name": name });
    let files = [
        ("oci-layout", json!({ "imageLayoutVersion": "1.0.0" })),
        ("index.json", json!({ "schemaVersion": 2, "manifests": [manifest] })),
        ("manifest.json", json!([{ "Config": config.path(), "RepoTags": [name], "Layers": [layer.path()] }])),
    ];
    for (name, contents) in files {
        install(&layout.join(name), contents.to_string(), 0o644)?;
    }
    run(Command::new("chmod").args(["-R", "u=rwX,go=rX"]).arg(layout))
}

/// This machine's architecture, as the OCI names it.
fn architecture() -> anyhow::Result<&'static str> {
    match std::env::consts::ARCH {
        "x86_64" => Ok("amd64"),
        "aarch64" => Ok("arm64"),
        other => bail!("no image can be built for {other}"),
    }
}

/// A file of the layout that is named by its checksum.
struct Blob {
    /// The end of its media type.
    kind: &'static str,
    sha256: String,
    size: usize,
}

impl Blob {
    fn store(layout: &Path, kind: &'static str, contents: &[u8]) -> anyhow::Result<Blob> {
        let unnamed = layout.join("blobs/sha256/unnamed");
        install(&unnamed, contents, 0o644)?;
        let blob = Blob { kind, sha256: sha256(&unnamed)?, size: contents.len() };
        fs::rename(unnamed, layout.join(blob.path()))?;
        Ok(blob)
    }

    fn path(&self) -> String {
        format!("blobs/sha256/{}", self.sha256)
    }

    fn descriptor(&self) -> Value {
        json!({
            "mediaType": format!("application/vnd.oci.image.{}", self.kind),
            "digest": format!("sha256:{}", self.sha256),
            "size": self.size,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_settings_are_those_of_the_containerfiles_last_stage() {
        let containerfile = fs::read_to_string(root().join("Containerfile")).unwrap();
        let config = Settings::parse(&containerfile).unwrap().to_config();
        assert_eq!(config["User"], "65532:65532");
        assert_eq!(config["WorkingDir"], "/var/lib/althing");
        assert_eq!(config["Entrypoint"], json!(["/usr/local/bin/althing"]));
        assert_eq!(
            config["Cmd"],
            json!(["serve", "--data-dir=/var/lib/althing/data"]),
            "it opens no port to others"
        );
        assert_eq!(config["ExposedPorts"], json!({ "2379/tcp": {}, "2380/tcp": {} }));
    }

    #[test]
    fn a_missing_or_unknown_library_is_refused() {
        let known = "\tlinux-vdso.so.1 (0x1)\n\tlibc.so.6 => /lib/libc.so.6 (0x2)\n\t/lib64/ld-linux-x86-64.so.2 (0x3)\n";
        assert_eq!(libraries(known).unwrap(), ["/lib/libc.so.6", "/lib64/ld-linux-x86-64.so.2"]);
        let refusal = |line: &str| libraries(&format!("{known}{line}")).unwrap_err().to_string();
        assert!(refusal("\tlibm.so.6 => not found\n").contains("libm.so.6"));
        assert!(refusal("\tlibssl.so.3 => /lib/libssl.so.3 (0x4)\n").contains("/lib/libssl.so.3"));
    }
}
