//! The processes of a Kubernetes control plane.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::ensure;
use cluster::process::{Process, with_log};
use cluster::wait::within;
use cluster::{Cluster, free_ports, tools};
use tempfile::TempDir;
use tls::testing::{Authority, Wish};

const START_TIMEOUT: Duration = Duration::from_secs(120);

/// What whoever may do anything shows.
const TOKEN: &str = "everything";

/// An API server on a cluster, controllers and a scheduler. Dropping it kills them.
pub struct ControlPlane {
    kubectl: PathBuf,
    directory: TempDir,
    processes: Vec<Process>,
}

impl ControlPlane {
    /// Starts them, and waits until the API server says that it is ready.
    ///
    /// # Errors
    /// It does not; what it wrote last is in the message.
    pub fn start(
        binaries: &Path,
        cluster: &Cluster,
        server_flags: Vec<(&str, String)>,
        authority: &Authority,
    ) -> anyhow::Result<ControlPlane> {
        let directory = tempfile::Builder::new().prefix("althing-e2e-kubernetes-").tempdir()?;
        let at = |name: &str| directory.path().join(name).display().to_string();
        let ports = free_ports(2)?;
        let shown = authority.options("kube-apiserver", Wish::default());
        let [certificate, key, ca] = [shown.cert_file, shown.key_file, shown.trusted_ca_file]
            .map(|file| file.unwrap_or_default().display().to_string());
        fs::write(at("tokens.csv"), format!("{TOKEN},admin,admin,system:masters\n"))?;
        fs::write(at("kubeconfig"), configuration(ports[0].0, &ca))?;

        let mut plane = ControlPlane { kubectl: binaries.join("kubectl"), directory, processes: Vec::new() };
        let at = |name: &str| plane.directory.path().join(name).display().to_string();
        let (tokens, kubeconfig, certificates) = (at("tokens.csv"), at("kubeconfig"), at("certificates"));
        let mut server = vec![
            ("etcd-servers", cluster.endpoints()),
            ("etcd-cafile", ca.clone()),
            ("etcd-certfile", certificate.clone()),
            ("etcd-keyfile", key.clone()),
            // A list can be gone on with for at least as long.
            ("etcd-compaction-interval", "10s".to_owned()),
            ("bind-address", "127.0.0.1".to_owned()),
            ("secure-port", ports[0].0.to_string()),
            ("tls-cert-file", certificate.clone()),
            ("tls-private-key-file", key.clone()),
            ("token-auth-file", tokens),
            ("authorization-mode", "RBAC".to_owned()),
            ("service-cluster-ip-range", "10.0.0.0/24".to_owned()),
            ("service-account-issuer", "https://kubernetes.default.svc".to_owned()),
            ("service-account-key-file", certificate),
            ("service-account-signing-key-file", key.clone()),
        ];
        server.extend(server_flags);
        plane.spawn(binaries, "kube-apiserver", &server)?;
        // The controller manager exits if the API server is not healthy within ten seconds.
        plane.wait_until_ready()?;
        // As fast as they can.
        let limits = [("kube-api-qps", "1000".to_owned()), ("kube-api-burst", "1000".to_owned())];
        let controllers = [
            ("kubeconfig", kubeconfig.clone()),
            ("service-account-private-key-file", key),
            ("secure-port", ports[0].1.to_string()),
            ("cert-dir", certificates.clone()),
        ];
        plane.spawn(binaries, "kube-controller-manager", &[&controllers[..], &limits].concat())?;
        let scheduler =
            [("kubeconfig", kubeconfig), ("secure-port", ports[1].0.to_string()), ("cert-dir", certificates)];
        plane.spawn(binaries, "kube-scheduler", &[&scheduler[..], &limits].concat())?;
        Ok(plane)
    }

    /// Has kubectl do something, and returns what it prints.
    ///
    /// # Errors
    /// It fails; why is in the message.
    pub fn kubectl(&self, arguments: &[&str]) -> anyhow::Result<String> {
        tools::run(
            Command::new(&self.kubectl)
                .env("KUBECONFIG", self.directory.path().join("kubeconfig"))
                .args(arguments),
        )
    }

    fn spawn(&mut self, binaries: &Path, program: &str, flags: &[(&str, String)]) -> anyhow::Result<()> {
        let log = File::create(self.log(program))?;
        let flags = flags.iter().map(|(flag, value)| format!("--{flag}={value}"));
        let mut command = Command::new(binaries.join(program));
        self.processes.push(Process::start(command.args(flags).stdout(log.try_clone()?).stderr(log))?);
        Ok(())
    }

    fn wait_until_ready(&mut self) -> anyhow::Result<()> {
        let ready = within(START_TIMEOUT, "the API server is ready", || {
            ensure!(!self.processes[0].has_ended()?, "the API server has ended");
            Ok(self.kubectl(&["get", "--raw", "/readyz"]).ok())
        });
        with_log(&self.log("kube-apiserver"), ready.map(drop))
    }

    fn log(&self, program: &str) -> PathBuf {
        self.directory.path().join(format!("{program}.log"))
    }
}

fn configuration(port: u16, ca: &str) -> String {
    format!(
        "apiVersion: v1\n\
         kind: Config\n\
         current-context: it\n\
         contexts: [{{name: it, context: {{cluster: it, user: admin}}}}]\n\
         clusters: [{{name: it, cluster: {{server: \"https://127.0.0.1:{port}\", certificate-authority: \"{ca}\"}}}}]\n\
         users: [{{name: admin, user: {{token: {TOKEN}}}}}]\n"
    )
}
