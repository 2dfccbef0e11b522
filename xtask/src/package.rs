//! `cargo xtask package`: the files of a release, in `target/package/`.
//!
//! They are a tarball, a Debian package, a container image, the binary's debug information, and their checksums. The first two
//! hold the same tree: the tarball is unpacked into `/usr/local`, and the Debian package installs it in `/usr`.
//! macOS gets no Debian package and no image.

pub mod checks;
mod image;
pub mod notices;

use std::env::consts::{ARCH, OS};
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, ensure};

use crate::builds::DIST;
use crate::command::{self, output, root, sha256, target_dir};

/// The scripts that dpkg runs.
const MAINTAINER_SCRIPTS: [&str; 3] = ["ops/debian/postinst", "ops/debian/prerm", "ops/debian/postrm"];

const VERSION: &str = env!("CARGO_PKG_VERSION");

const IS_MACOS: bool = cfg!(target_os = "macos");

/// Keeps the builder's user and file attributes out of the tarball. macOS has BSD's tar.
const TAR_FLAGS: &[&str] = if IS_MACOS {
    &["--uid=0", "--gid=0", "--numeric-owner", "--no-xattrs", "--no-mac-metadata"]
} else {
    &["--owner=0", "--group=0", "--sort=name"]
};

/// Lists the files of the last run. The release workflow publishes those.
const CHECKSUMS: &str = "SHA256SUMS";

/// Files of the repository, and their places below the prefix.
const COPIED: [(&str, &str); 6] = [
    ("ops/systemd/althing.service", "lib/systemd/system/althing.service"),
    ("ops/systemd/althing.env", "share/althing/althing.env"),
    ("ops/althing.yaml", "share/althing/althing.yaml"),
    ("ops/prometheus/alerts.yaml", "share/althing/alerts.yaml"),
    ("ops/grafana/althing.json", "share/althing/grafana.json"),
    ("LICENSE", "share/doc/althing/copyright"),
];

/// The manual and the pages that link to it. They keep their names below `share/doc/althing`.
const DOCUMENTS: [&str; 6] =
    ["docs", "README.md", "CHANGELOG.md", "SECURITY.md", "CONTRIBUTING.md", "ARCHITECTURE.md"];

/// Arguments of `althing`, and the places of what it prints for them.
const GENERATED: [(&[&str], &str); 4] = [
    (&["man"], "share/man/man1/althing.1"),
    (&["completions", "bash"], "share/bash-completion/completions/althing"),
    (&["completions", "zsh"], "share/zsh/site-functions/_althing"),
    (&["completions", "fish"], "share/fish/vendor_completions.d/althing.fish"),
];

/// The files that users install.
pub struct Packages {
    /// For `/usr/local`.
    pub tarball: PathBuf,
    /// `None` on macOS.
    pub linux: Option<LinuxPackages>,
}

/// The files that only Linux gets.
pub struct LinuxPackages {
    /// For Debian and Ubuntu.
    pub deb: PathBuf,
    /// An OCI archive.
    pub image: PathBuf,
}

/// Packages `binary`, or else the profile-guided build.
///
/// # Errors
/// The build fails, the binary is of another version, a library has no licence notice, or a tool such as `objcopy` is missing.
pub fn run(binary: Option<PathBuf>) -> anyhow::Result<Packages> {
    let (out, staging) = (target_dir().join("package"), tempfile::tempdir()?);
    let name = format!("althing-{VERSION}-{ARCH}-{OS}");
    let (prefix, debug) = (staging.path().join(&name), out.join(format!("{name}.debug")));
    // Before the build, which takes far longer to fail.
    notices::write(&prefix.join(notices::PLACE))?;
    let binary = match binary {
        Some(path) => path.canonicalize().with_context(|| format!("cannot find {}", path.display()))?,
        None => DIST.built()?,
    };
    check_version(&output(Command::new(&binary).arg("version"))?)?;
    // A run that fails must not leave the checksums of earlier files.
    install(&out.join(CHECKSUMS), "", 0o644)?;
    stage(&binary, &prefix, &debug)?;
    report("stripped binary", &prefix.join("bin/althing"))?;

    let tarball = out.join(format!("{name}.tar.gz"));
    command::run(
        Command::new("tar")
            .arg("-czf")
            .arg(&tarball)
            .args(TAR_FLAGS)
            .arg("-C")
            .arg(staging.path())
            .arg(&name),
    )?;
    report(tarball.display(), &tarball)?;
    report(debug.display(), &debug)?;
    let linux = if IS_MACOS { None } else { Some(build_for_linux(&prefix, &name, &out)?) };
    let mut files = vec![tarball.as_path(), debug.as_path()];
    files.extend(linux.iter().flat_map(|it| [it.deb.as_path(), it.image.as_path()]));
    install(&out.join(CHECKSUMS), checksums(&files)?, 0o644)?;
    println!("{:>9}  {}", "", out.join(CHECKSUMS).display());
    Ok(Packages { tarball, linux })
}

fn build_for_linux(prefix: &Path, name: &str, out: &Path) -> anyhow::Result<LinuxPackages> {
    let symbols = output(Command::new("objdump").arg("-T").arg(prefix.join("bin/althing")))?;
    let glibc = newest_glibc(&symbols).context("the binary is not linked against glibc")?;
    let tree = prefix.with_file_name("deb");
    let deb = build_deb(prefix, glibc, &tree, out)?;
    report(deb.display(), &deb)?;
    let image = out.join(format!("{name}.oci.tar"));
    image::build(&tree.join("usr"), glibc, &image)
        .context("the tarball and the .deb are written, but not the image")?;
    report(image.display(), &image)?;
    Ok(LinuxPackages { deb, image })
}

/// The files are named for the workspace's version, so `althing version` must have printed that one.
fn check_version(printed: &str) -> anyhow::Result<()> {
    let is_ours = printed.split_whitespace().take(2).eq(["althing", VERSION]);
    ensure!(is_ours, "the packages would be named {VERSION}, but the binary is {:?}", printed.trim());
    Ok(())
}

/// The lines that `sha256sum --check` reads in the files' directory.
fn checksums(files: &[&Path]) -> anyhow::Result<String> {
    let line = |file: &&Path| {
        let name = file.file_name().context("a file has a name")?;
        Ok(format!("{}  {}\n", sha256(file)?, name.display()))
    };
    files.iter().map(line).collect()
}

/// Lays out the installed tree below `prefix`, and moves the binary's symbols into `debug`.
fn stage(binary: &Path, prefix: &Path, debug: &Path) -> anyhow::Result<()> {
    let stripped = prefix.join("bin/althing");
    fs::create_dir_all(prefix.join("bin"))?;
    split_symbols(binary, &stripped, debug)?;
    for (source, place) in COPIED {
        if IS_MACOS && source.starts_with("ops/systemd") {
            continue;
        }
        install(&prefix.join(place), fs::read(root().join(source))?, 0o644)?;
    }
    command::run(Command::new("cp").arg("-R").args(DOCUMENTS).arg(prefix.join("share/doc/althing")))?;
    for (arguments, place) in GENERATED {
        install(&prefix.join(place), output(Command::new(&stripped).args(arguments))?, 0o644)?;
    }
    // The builder's umask must not reach the installed directories.
    command::run(Command::new("chmod").args(["-R", "u=rwX,go=rX"]).arg(prefix))
}

/// macOS has no `objcopy`, so there `debug` is the whole binary. Apple's `strip` renews the linker's signature.
fn split_symbols(binary: &Path, stripped: &Path, debug: &Path) -> anyhow::Result<()> {
    if IS_MACOS {
        fs::copy(binary, debug)?;
        fs::copy(binary, stripped)?;
        return command::run(Command::new("/usr/bin/strip").arg(stripped));
    }
    command::run(
        Command::new("objcopy")
            .args(["--only-keep-debug", "--compress-debug-sections"])
            .args([binary, debug]),
    )?;
    let link = format!("--add-gnu-debuglink={}", debug.display());
    command::run(Command::new("objcopy").args(["--strip-all", &link]).args([binary, stripped]))
}

/// Moves `prefix` into the package tree `tree`, and builds the package from it.
fn build_deb(prefix: &Path, glibc: (u32, u32), tree: &Path, out: &Path) -> anyhow::Result<PathBuf> {
    let architecture = output(Command::new("dpkg").arg("--print-architecture"))
        .context("the tarball is written, but a .deb needs dpkg")?;
    let (architecture, usr) = (architecture.trim(), tree.join("usr"));
    fs::create_dir_all(tree)?;
    fs::rename(prefix, &usr)?;
    fs::rename(usr.join("share/zsh/site-functions"), usr.join("share/zsh/vendor-completions"))?;
    command::run(Command::new("gzip").arg("-9n").arg(usr.join("share/man/man1/althing.1")))?;
    install(&tree.join("etc/althing.yaml"), fs::read(root().join("ops/althing.yaml"))?, 0o644)?;
    install(&tree.join("DEBIAN/conffiles"), "/etc/althing.yaml\n", 0o644)?;
    for script in MAINTAINER_SCRIPTS {
        let place = script.replace("ops/debian", "DEBIAN");
        install(&tree.join(place), fs::read(root().join(script))?, 0o755)?;
    }
    let (major, minor) = glibc;
    let size_kib = fs::metadata(usr.join("bin/althing"))?.len() / 1024;
    let control = format!(
        "Package: althing\n\
         Version: {VERSION}\n\
         Architecture: {architecture}\n\
         Maintainer: The Althing authors\n\
         Installed-Size: {size_kib}\n\
         Depends: libc6 (>= {major}.{minor}), libgcc-s1, ca-certificates, passwd\n\
         Section: database\n\
         Priority: optional\n\
         Description: replicated store for etcd, Redis, ZooKeeper and Consul clients\n \
         The server, the command-line client and a deterministic simulator in one binary.\n"
    );
    install(&tree.join("DEBIAN/control"), control, 0o644)?;
    command::run(Command::new("chmod").args(["-R", "u=rwX,go=rX"]).arg(tree))?;
    let deb = out.join(format!("althing_{VERSION}_{architecture}.deb"));
    output(Command::new("dpkg-deb").args(["--root-owner-group", "--build"]).args([tree, &deb]))?;
    Ok(deb)
}

/// The highest symbol version of glibc that the output of `objdump -T` names.
fn newest_glibc(symbols: &str) -> Option<(u32, u32)> {
    let version = |text: &str| {
        let mut numbers = text.split(|c: char| !c.is_ascii_digit());
        Some((numbers.next()?.parse().ok()?, numbers.next()?.parse().ok()?))
    };
    symbols.split("GLIBC_").skip(1).filter_map(version).max()
}

fn install(path: &Path, contents: impl AsRef<[u8]>, mode: u32) -> anyhow::Result<()> {
    fs::create_dir_all(path.parent().context("a file has a directory")?)?;
    fs::write(path, contents)?;
    Ok(fs::set_permissions(path, fs::Permissions::from_mode(mode))?)
}

fn report(label: impl std::fmt::Display, path: &Path) -> anyhow::Result<()> {
    println!("{:>6.1} MB  {label}", fs::metadata(path)?.len() as f64 / 1e6);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn glibc_versions_are_compared_as_numbers() {
        let symbols =
            "(GLIBC_2.9) pipe2\n(GLIBC_2.34) pthread_create\n(GLIBC_2.2.5) read\n(GLIBC_PRIVATE) x\n";
        assert_eq!(newest_glibc(symbols), Some((2, 34)));
        assert_eq!(newest_glibc("(GCC_3.0) _Unwind_Resume"), None);
    }

    #[test]
    fn a_binary_of_another_version_is_refused() {
        assert!(check_version(&format!("althing {VERSION} (speaks the etcd v3 API)\n")).is_ok());
        assert!(check_version(&format!("althing {VERSION}1 (speaks the etcd v3 API)\n")).is_err());
        assert!(check_version("").is_err());
    }

    #[test]
    fn what_is_released_with_the_server_has_its_version() {
        for (file, text) in [
            ("ops/helm/althing/Chart.yaml", format!("\nversion: {VERSION}\nappVersion: {VERSION}\n")),
            ("clients/python/pyproject.toml", format!("\nversion = \"{VERSION}\"\n")),
            ("clients/rust/Cargo.toml", format!("\nversion = \"{VERSION}\"\n")),
            ("docs/operating/install.md", format!("althing_{VERSION}_amd64.deb")),
            ("docs/operating/kubernetes.md", format!("althing:{VERSION}")),
        ] {
            assert!(fs::read_to_string(root().join(file)).unwrap().contains(&text), "{file} lacks {text:?}");
        }
    }

    /// The checksum is the first example of FIPS 180-2.
    #[test]
    #[cfg_attr(not(target_os = "linux"), ignore = "needs sha256sum")]
    fn checksums_name_files_without_their_directory() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("a.deb");
        fs::write(&file, "abc").unwrap();
        let expected = "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad  a.deb\n";
        assert_eq!(checksums(&[&file]).unwrap(), expected);
    }
}
