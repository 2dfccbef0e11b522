//! Java programs on Debian's ZooKeeper client and Curator.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};

use anyhow::{Context, ensure};
use cluster::tools;

/// For a JVM that lives for a minute: it starts with a fraction of the CPU time.
pub const FRUGAL_FLAGS: [&str; 3] = ["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xmx400m"];

const JARS_DIR: &str = "/usr/share/java";
const JARS: [&str; 7] = [
    "zookeeper",
    "zookeeper-jute",
    "curator-client",
    "curator-framework",
    "curator-recipes",
    "guava",
    "slf4j-nop",
];

/// A program of `clients/zookeeper` that answers each line of input with one line. Dropping it kills it.
pub struct JavaClient {
    name: &'static str,
    process: Child,
    input: ChildStdin,
    output: BufReader<ChildStdout>,
}

impl JavaClient {
    /// Installs and compiles what is missing, and starts the class `name`.
    ///
    /// # Errors
    /// One of these steps fails.
    pub fn start(name: &'static str, jvm_flags: &[&str], arguments: &[&str]) -> anyhow::Result<JavaClient> {
        let jars = jars()?;
        let sources = [name, "Support"].map(|class| format!("zookeeper/{class}.java"));
        let classes = compile(name, &sources, &jars)?;
        let mut process = Command::new("java")
            .args(jvm_flags)
            .args(["-cp", &format!("{}:{jars}", classes.display()), name])
            .args(arguments)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .context("cannot start java")?;
        let (input, output) = process.stdin.take().zip(process.stdout.take()).context("java has no pipes")?;
        Ok(JavaClient { name, process, input, output: BufReader::new(output) })
    }

    /// Returns the answer to `line`.
    ///
    /// # Errors
    /// The program has ended; it has said why on standard error.
    pub fn ask(&mut self, line: &str) -> anyhow::Result<String> {
        let mut answer = String::new();
        let is_answered = writeln!(self.input, "{line}").is_ok() && self.output.read_line(&mut answer)? > 0;
        ensure!(is_answered, "{}.java failed at `{line}`", self.name);
        Ok(answer.trim_end().to_owned())
    }
}

impl Drop for JavaClient {
    fn drop(&mut self) {
        // It may have ended already.
        drop(self.process.kill());
        drop(self.process.wait());
    }
}

/// Installs a JDK unless there is one.
///
/// # Errors
/// The package cannot be had.
pub fn provide_jdk() -> anyhow::Result<()> {
    match Path::new("/usr/bin/javac").is_file() {
        true => Ok(()),
        false => tools::install(&["default-jdk-headless"]),
    }
}

/// Returns a directory with the classes of `sources`, which are below `clients`. They are compiled again when they change.
///
/// # Errors
/// They do not compile without warnings.
pub fn compile(name: &str, sources: &[String], class_path: &str) -> anyhow::Result<PathBuf> {
    provide_jdk()?;
    let sources: Vec<PathBuf> =
        sources.iter().map(|file| tools::scripts_dir().join("clients").join(file)).collect();
    let text = sources.iter().map(fs::read_to_string).collect::<Result<String, _>>()? + class_path;
    let classes = tools::tools_dir()?.join("java").join(name);
    let marker = classes.with_extension("compiled");
    if fs::read_to_string(&marker).unwrap_or_default() != text {
        // The libraries name jars and annotations that are not installed.
        let lints = ["-Xlint:all,-path,-classfile", "-Werror", "-proc:none"];
        let mut javac = Command::new("javac");
        javac.args(FRUGAL_FLAGS.map(|flag| format!("-J{flag}"))).args(lints).args(["-cp", class_path, "-d"]);
        tools::run(javac.arg(&classes).args(sources))?;
        fs::write(marker, text)?;
    }
    Ok(classes)
}

/// The class path.
pub(crate) fn jars() -> anyhow::Result<String> {
    let jars = JARS.map(|jar| format!("{JARS_DIR}/{jar}.jar"));
    if !jars.iter().all(|jar| Path::new(jar).is_file()) {
        tools::install(&["libcurator-recipes-java"])?;
    }
    Ok(jars.join(":"))
}
