//! What is known about a machine and a cluster, and what can be said about it.

use std::time::{Duration, SystemTime};

use api_types::commit_test::CommitTest;
use api_types::member_status::MemberStatus;
use api_types::placement::Placement;
use client::CallError;
use serving::health::Severity;

use super::endpoints::{Endpoint, Identity};
use super::peer_tests::AskedTest;
use super::ports::TriedPort;
use super::scope::Scope;

/// Everything that findings follow from.
#[derive(Clone, Debug)]
pub struct Facts {
    /// `--heartbeat-interval` of the members.
    pub heartbeat_interval: Duration,
    /// `--election-timeout` of the members.
    pub election_timeout: Duration,
    /// The machine that asks.
    pub machine: Machine,
    /// Everybody who belongs to the cluster, or why that cannot be known.
    pub members: Result<Vec<Member>, CallError>,
    /// Who answers at each of several endpoints.
    pub endpoints: Vec<Endpoint>,
    /// The members' attempts to open new connections to each other, if they were asked for them.
    pub peer_tests: Vec<AskedTest>,
    /// Whether a linearizable read succeeded, which takes a quorum.
    pub has_quorum: bool,
    /// Whether the members that cannot be reached from here have all just answered another member, and so are not down.
    pub unreached_are_up: bool,
    /// Zones and hosts; `None` if no member tells them.
    pub placement: Option<Placement>,
    /// The versions; `None` if no member tells them.
    pub upgrade: Option<api_types::upgrade::UpgradeStatus>,
    /// How many seconds the certificate is good that this client shows, if it shows one.
    pub own_certificate: Option<f64>,
}

/// A machine.
#[derive(Clone, Debug, Default)]
pub struct Machine {
    /// What the kernel reads its clock from, if it says so.
    pub clock_source: Option<String>,
    /// File descriptors that a process may be allowed here, if the system says so.
    pub files_max: Option<u64>,
    /// The disk that was asked about.
    pub disk: Option<Disk>,
}

/// A disk, seen from a directory on it.
#[derive(Clone, Debug)]
pub struct Disk {
    /// The directory.
    pub directory: String,
    /// How long small synced writes took, ascending; never empty.
    pub syncs: Vec<Duration>,
    /// Bytes that are free.
    pub free_bytes: u64,
    /// Bytes that there are.
    pub total_bytes: u64,
    /// Whether it is no disk at all, but memory.
    pub is_memory: bool,
}

/// A member of the cluster, as the others know it.
#[derive(Clone, Debug)]
pub struct Member {
    /// Its id.
    pub id: u64,
    /// Its name, or its id if it never started.
    pub name: String,
    /// Whether it has no vote by intention.
    pub is_learner: bool,
    /// Whether it has ever announced its name.
    pub has_started: bool,
    /// The URLs that it advertises to clients.
    pub client_urls: Vec<String>,
    /// What it says, or why it does not.
    pub state: Result<State, CallError>,
}

/// How a member that answers is doing.
#[derive(Clone, Debug, Default)]
pub struct State {
    /// Who it says that it is.
    pub identity: Option<Identity>,
    /// How long an answer of it takes, in the median.
    pub round_trip: Duration,
    /// Whom it takes for the leader; 0: nobody.
    pub leader: u64,
    /// The last log entry that it knows to be committed.
    pub committed: u64,
    /// The last one that it has applied.
    pub applied: u64,
    /// Bytes of state.
    pub size_bytes: u64,
    /// Bytes that these may be; 0 if nobody says.
    pub quota_bytes: u64,
    /// The version of etcd's API that it serves.
    pub version: String,
    /// The protocol that it runs, if it says so.
    pub consensus: String,
    /// What it complains of.
    pub errors: Vec<String>,
    /// Its own status; empty if it tells none.
    pub told: MemberStatus,
    /// Why its status could not be read, if it has one.
    pub status_failure: Option<String>,
    /// When it told that, by this machine's clock, in seconds since 1970.
    pub told_at: f64,
    /// How long the answer took. `told_at` is the middle of that time.
    pub told_after: Duration,
    /// The client URL at which it answered; empty if it was asked over the peer port.
    pub url: String,
    /// Who answers at its client URL instead of it, if it was found only among the endpoints.
    pub misdirection: Option<CallError>,
    /// Its other client URLs.
    pub other_urls: Vec<String>,
    /// The URLs of its peer port.
    pub peer_urls: Vec<String>,
    /// Its ports, if they were tried.
    pub ports: Option<Vec<TriedPort>>,
    /// Its test commits, or why it made none, if it was asked for them.
    pub commit_test: Option<Result<CommitTest, String>>,
}

/// One thing that was looked at.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// What was looked at.
    pub about: &'static str,
    /// How it is.
    pub verdict: Verdict,
    /// What was found.
    pub what: String,
    /// What to do about it.
    pub remedy: Option<String>,
    /// How urgent it is; `None` if it needs no attention.
    pub severity: Option<Severity>,
    pub(super) origin: Origin,
    pub(super) subject: Option<Subject>,
    pub(super) scope: Scope,
    /// The gateway's route that fails because of it.
    pub(super) route: Option<String>,
    /// The name of the condition that it reports.
    pub(super) condition: Option<String>,
}

/// How a finding is related to the others.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Origin {
    /// It is a problem of its own.
    Own,
    /// All findings with this key state the same cause.
    Shared(String),
    /// It follows from the findings with this key.
    EffectOf(&'static str),
    /// It follows from members that are down, from broken or lossy links, from disks that hang or from a lack of CPU, if there are any.
    Unreachable,
    /// Requests fail, wait or are slow. It follows from the outage that touches the same requests, if exactly one does.
    Symptom,
}

/// The thing that a finding is about, for a link to it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Subject {
    /// Such as `member`, `keyspace` or `saga`.
    pub kind: String,
    /// As the API names it.
    pub id: String,
    /// As people name it.
    pub name: String,
}

/// See [`Finding`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// As it should be.
    Fine,
    /// Something is to be done.
    Wrong,
    /// It could not be looked at.
    Unknown,
}

impl Verdict {
    /// As people and machines read it.
    pub fn word(self) -> &'static str {
        match self {
            Verdict::Fine => "ok",
            Verdict::Wrong => "wrong",
            Verdict::Unknown => "unknown",
        }
    }
}

impl Finding {
    /// All is well.
    pub fn fine(about: &'static str, what: impl ToString) -> Finding {
        let (verdict, what) = (Verdict::Fine, what.to_string());
        Finding {
            about,
            verdict,
            what,
            remedy: None,
            severity: None,
            origin: Origin::Own,
            subject: None,
            scope: Scope::default(),
            route: None,
            condition: None,
        }
    }

    /// Something is to be done.
    pub fn wrong(about: &'static str, what: impl ToString, remedy: impl ToString) -> Finding {
        Finding { verdict: Verdict::Wrong, ..Finding::risk(about, what, remedy) }
    }

    /// Everything works, but is set up unsafely. It does not change the exit code.
    pub(super) fn risk(about: &'static str, what: impl ToString, remedy: impl ToString) -> Finding {
        Finding {
            remedy: Some(remedy.to_string()),
            severity: Some(Severity::Warning),
            ..Finding::fine(about, what)
        }
    }

    /// This would have to be done to know.
    pub fn unknown(about: &'static str, what: impl ToString, remedy: impl ToString) -> Finding {
        Finding { verdict: Verdict::Unknown, severity: None, ..Finding::wrong(about, what, remedy) }
    }

    /// A request for `what` has failed, so the findings that depend on it are missing.
    pub(super) fn unasked(about: &'static str, what: &str, why: &str) -> Finding {
        let remedy = "run the doctor again; if the cluster has users, add --user";
        Finding::unknown(about, format_args!("cannot read {what}: {why}"), remedy)
    }

    /// Makes it a warning if it is wrong, and `names` has its topic or its condition.
    pub fn warn_only(&mut self, names: &[String]) {
        let is_named = |name: &str| name == self.about || Some(name) == self.condition.as_deref();
        if self.verdict == Verdict::Wrong && names.iter().any(|name| is_named(name.trim())) {
            self.verdict = Verdict::Fine;
        }
    }

    /// Clients are refused, or data is at risk.
    pub(super) fn critical(self) -> Finding {
        Finding { severity: Some(Severity::Critical), ..self }
    }

    /// See [`Origin::Shared`].
    pub(super) fn merged_as(self, key: impl ToString) -> Finding {
        Finding { origin: Origin::Shared(key.to_string()), ..self }
    }

    /// See [`Origin::Unreachable`].
    pub(super) fn follows_unreachable(self) -> Finding {
        Finding { origin: Origin::Unreachable, ..self }
    }

    pub(super) fn concerning(self, kind: &str, id: &str) -> Finding {
        Finding {
            subject: Some(Subject { kind: kind.to_owned(), id: id.to_owned(), name: id.to_owned() }),
            ..self
        }
    }

    pub(super) fn concerning_member(self, member: &Member) -> Finding {
        let subject = Subject { kind: "member".to_owned(), id: member.hex_id(), name: member.name.clone() };
        Finding { subject: Some(subject), ..self }
    }
}

impl Member {
    /// Its id, as the members' own reports spell it.
    pub fn hex_id(&self) -> String {
        format!("{:x}", self.id)
    }
}

impl Facts {
    /// The members that answer, with what they say.
    pub fn answering(&self) -> impl Iterator<Item = (&Member, &State)> {
        let members = self.members.iter().flatten();
        members.filter_map(|member| Some((member, member.state.as_ref().ok()?)))
    }
}

/// How many seconds are left; less than none if it is over.
pub fn seconds_until(time: SystemTime) -> f64 {
    match time.duration_since(SystemTime::now()) {
        Ok(left) => left.as_secs_f64(),
        Err(over) => -over.duration().as_secs_f64(),
    }
}

#[cfg(test)]
pub mod testing {
    use super::*;

    /// Three members that are well, n1 leading, asked from a machine that is well.
    pub fn healthy() -> Facts {
        let member = |id| Member {
            id,
            name: format!("n{id}"),
            is_learner: false,
            has_started: true,
            client_urls: Vec::new(),
            state: Ok(state()),
        };
        Facts {
            heartbeat_interval: Duration::from_millis(100),
            election_timeout: Duration::from_millis(1000),
            machine: Machine {
                clock_source: Some("tsc".to_owned()),
                files_max: Some(1 << 20),
                disk: Some(disk(2)),
            },
            members: Ok((1..=3).map(member).collect()),
            endpoints: Vec::new(),
            peer_tests: Vec::new(),
            has_quorum: true,
            unreached_are_up: false,
            placement: None,
            upgrade: None,
            own_certificate: None,
        }
    }

    /// A disk that syncs in so many milliseconds.
    pub fn disk(millis: u64) -> Disk {
        Disk {
            directory: "/data".to_owned(),
            syncs: vec![Duration::from_millis(millis); 100],
            free_bytes: 50 << 30,
            total_bytes: 100 << 30,
            is_memory: false,
        }
    }

    fn state() -> State {
        State {
            round_trip: Duration::from_millis(1),
            leader: 1,
            committed: 100,
            applied: 100,
            size_bytes: 1 << 20,
            quota_bytes: 1 << 30,
            version: "3.5.17".to_owned(),
            consensus: "raft".to_owned(),
            errors: Vec::new(),
            told_at: 0.0,
            told: MemberStatus {
                release: Some("0.1.0".to_owned()),
                clock_seconds: Some(0.001),
                log_sync_p99_seconds: Some(0.002),
                round_trip_p99_seconds: Some(0.001),
                files_open: 100,
                files_max: 65_536,
                certificates: vec![("client".to_owned(), 90.0 * 86_400.0)],
                ..MemberStatus::default()
            },
            ..State::default()
        }
    }

    /// Changes what member `id` says.
    pub fn change(facts: &mut Facts, id: u64, change: impl FnOnce(&mut State)) {
        change(member(facts, id).state.as_mut().expect("it answers"));
    }

    /// Member `id` says nothing any more.
    pub fn silence(facts: &mut Facts, id: u64, why: &str) {
        member(facts, id).state = Err(CallError::unreachable(why));
    }

    fn member(facts: &mut Facts, id: u64) -> &mut Member {
        let members = facts.members.as_mut().expect("there are members");
        members.iter_mut().find(|member| member.id == id).expect("there is such a member")
    }

    /// Checks that `text` is among what is wrong.
    #[track_caller]
    pub fn says(facts: &Facts, text: &str) {
        let wrongs = wrongs(&crate::doctor::findings(facts));
        assert!(wrongs.contains(text), "{text:?} is missing in:\n{wrongs}");
    }

    /// What is wrong, in one text.
    pub fn wrongs(findings: &[Finding]) -> String {
        let wrong = findings.iter().filter(|finding| finding.verdict == Verdict::Wrong);
        let line = |finding: &Finding| {
            format!(
                "{}: {} => {}",
                finding.about,
                finding.what,
                finding.remedy.as_deref().unwrap_or_default()
            )
        };
        wrong.map(line).collect::<Vec<_>>().join("\n")
    }
}
