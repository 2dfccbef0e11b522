//! An installed release of the chart, and what an operator does with it.

use std::ffi::OsString;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use cluster::tools;

use super::chart::Helm;
use super::kubelet::Kubelet;
use super::pod::text;

/// The release's name, which is also that of its StatefulSet and its client Service.
pub const NAME: &str = "althing";

/// A value that is easy to find in a file.
pub const MARKER: &str = "marker-7f3a9c51e8d2";

const TIMEOUT: Duration = Duration::from_secs(240);
const ROUND: Duration = Duration::from_secs(2);

pub struct Release<'a> {
    pub kubelet: Kubelet<'a>,
    helm: &'a Helm<'a>,
    /// Helm's flags for the namespace and the file of values.
    flags: [&'static str; 4],
    /// What Helm printed last.
    notes: String,
    /// The variables that give etcdctl its certificates, if the client port has TLS.
    certificates: Vec<(&'static str, OsString)>,
}

impl<'a> Release<'a> {
    /// Installs the chart with a file of values in `testing/e2e/helm`.
    pub fn install(
        helm: &'a Helm<'a>,
        kubelet: Kubelet<'a>,
        values: &'static str,
        certificates: Vec<(&'static str, OsString)>,
    ) -> anyhow::Result<Release<'a>> {
        let flags = ["--namespace", kubelet.namespace, "--values", values];
        let notes = helm.run(&["install", NAME], &flags)?;
        Ok(Release { kubelet, helm, flags, notes, certificates })
    }

    /// Upgrades it with the installed file of values, and these on top.
    pub fn upgrade(&mut self, values: &str) -> anyhow::Result<String> {
        self.notes = self.helm.run(&["upgrade", NAME], &[&self.flags[..], &["--set", values]].concat())?;
        Ok(self.notes.clone())
    }

    /// Runs the kubelet until `attempt` succeeds.
    pub fn eventually<T>(
        &mut self,
        mut attempt: impl FnMut(&Self) -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            self.kubelet.sync()?;
            match attempt(self) {
                Err(_) if Instant::now() < deadline => std::thread::sleep(ROUND),
                outcome => return outcome.with_context(|| self.kubelet.logs()),
            }
        }
    }

    /// Waits until there are exactly `count` pods, and all are ready.
    pub fn wait_until_ready(&mut self, count: usize) -> anyhow::Result<()> {
        self.eventually(|release| {
            let (pods, ready) = (release.kubelet.pods.len(), release.ready_count());
            ensure!(
                (pods, ready) == (count, count),
                "{ready} of {pods} pods are ready, and {count} are expected"
            );
            Ok(())
        })
    }

    pub fn ready_count(&self) -> usize {
        self.kubelet.pods.values().filter(|pod| pod.is_ready()).count()
    }

    /// Each pod's uid, and how often its container has been started.
    pub fn incarnations(&self) -> Vec<(String, u32)> {
        self.kubelet.pods.values().map(|pod| (pod.uid.clone(), pod.starts)).collect()
    }

    /// `kubectl exec althing-0 -- althing LINE`, repeated while it fails.
    pub fn althing(&mut self, line: &str) -> anyhow::Result<String> {
        let words: Vec<&str> = ["althing"].into_iter().chain(line.split(' ')).collect();
        self.eventually(|release| release.exec(&words))
    }

    fn exec(&self, words: &[&str]) -> anyhow::Result<String> {
        let running = self.kubelet.pods.get(&pod_name(0)).and_then(|pod| pod.running.as_ref());
        running.context("the first pod does not run")?.container.exec(words)
    }

    /// The client Service's name in DNS.
    pub fn host(&self) -> String {
        self.kubelet.service_name(NAME)
    }

    /// Runs etcdctl on a port of the client Service, repeated while it fails.
    pub fn etcdctl(&mut self, port: u16, line: &str) -> anyhow::Result<String> {
        let scheme = if self.certificates.is_empty() { "http" } else { "https" };
        let mut command = Command::new(tools::etcd()?.join("etcdctl"));
        command.envs(self.certificates.clone()).arg(format!("--endpoints={scheme}://{}:{port}", self.host()));
        command.args(line.split(' '));
        self.eventually(|_| tools::run(&mut command))
    }

    /// Adds the next member with the command that Helm's notes give, and raises `replicas`. No other member may restart.
    pub fn grow(&mut self) -> anyhow::Result<()> {
        let before = self.incarnations();
        let add = self.notes.lines().find_map(|line| line.split_once("-- althing members add "));
        let (_, arguments) = add.context("the notes do not say how to add a member")?;
        self.althing(&format!("members add {arguments}"))?;
        self.upgrade(&format!("replicas={}", before.len() + 1))?;
        self.wait_until_ready(before.len() + 1)?;
        let status = &self.kubelet.objects.find("StatefulSet", NAME)?["status"];
        ensure!(
            text(&status["currentRevision"]) == text(&status["updateRevision"]),
            "the pod template has changed"
        );
        ensure!(self.incarnations().starts_with(&before), "growing has restarted a member");
        Ok(())
    }

    /// Checks that `althing members` shows each pod in its zone.
    pub fn check_zones(&mut self, zones: &[String]) -> anyhow::Result<()> {
        self.eventually(|release| {
            let members = release.exec(&["althing", "members"])?;
            for (ordinal, zone) in zones.iter().enumerate() {
                let has = |line: &str, word: &str| line.split_whitespace().any(|cell| cell == word);
                let is_shown = members.lines().any(|line| has(line, &pod_name(ordinal)) && has(line, zone));
                ensure!(is_shown, "member {ordinal} is not in the zone {zone:?}:\n{members}");
            }
            Ok(())
        })
    }

    /// Whether any file of any volume holds [`MARKER`].
    pub fn volumes_hold_marker(&self) -> anyhow::Result<bool> {
        let grep = ["--recursive", "--quiet", "--no-messages", "--fixed-strings", MARKER];
        Ok(Command::new("grep").args(grep).arg(self.kubelet.volumes()).status()?.success())
    }
}

pub fn pod_name(ordinal: usize) -> String {
    format!("{NAME}-{ordinal}")
}
