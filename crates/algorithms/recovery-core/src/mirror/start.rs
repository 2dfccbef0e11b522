//! `mirror start`: whether a cluster may follow a source, and whether it goes on with its data or copies it again.

use super::role::{Change, Phase, Role, is_url};

/// Where a mirror reads from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SourceAddress {
    /// The client URLs of a running cluster.
    Cluster(Vec<String>),
    /// The destination of a continuous archive.
    Archive(String),
}

/// An operator's request, with what the driver has found at the source.
#[derive(Clone, Debug)]
pub struct Start {
    /// The source's URLs, or the location of its archive.
    pub peer: Vec<String>,
    /// The source's timeline.
    pub timeline: u64,
    /// The source's [`Role::log`].
    pub log: u64,
    /// `None` keeps a mirror's delay.
    pub delay_ms: Option<u64>,
    /// The operator has saved this cluster's data, and asks for a new copy.
    pub is_saved: bool,
    /// Random. It becomes the identity of a cluster that has none.
    pub cluster: u64,
}

/// What a new copy would delete.
#[derive(Clone, Debug, Default)]
pub struct Holdings {
    /// On a primary: a keyspace that has keys.
    pub used_keyspace: Option<String>,
    /// On a mirror: whether its first copy is complete.
    pub is_complete: bool,
    /// On a mirror: whether a group declines its next step. Only an upgrade or a new copy ends that.
    pub is_declined: bool,
}

/// The active cluster versions on both sides of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Versions {
    /// The source's.
    pub source: u8,
    /// The mirror's.
    pub mirror: u8,
}

/// Why a cluster does not begin to follow.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StartRefusal {
    /// No source is named, and there is none to keep.
    #[error("this cluster is no mirror yet, so name its source with --from")]
    NoSource,
    /// The addresses are of mixed kinds, or several destinations.
    #[error("the source must be URLs that begin with http:// or https://, or one destination")]
    MixedAddresses,
    /// The URLs lead back here.
    #[error("the source is this cluster itself")]
    OwnSource,
    /// A mirror executes its source's log, so it must not be older.
    #[error("the source has version {0}: upgrade this cluster first")]
    NewerSource(u8),
    /// The source is in this phase.
    #[error("the source must be a primary, and its role is {0}")]
    SourceNotPrimary(Phase),
    /// This keyspace has keys.
    #[error("only an empty cluster can become a mirror, and keyspace {0} has keys")]
    NotEmpty(String),
    /// A superseded cluster has not been saved.
    #[error("some writes may be only in this cluster, and a new copy would delete them")]
    UnsavedWrites {
        /// The time after which its successor lacks them.
        since_ms: Option<i64>,
    },
    /// A mirror that must copy again has not been saved.
    #[error("this mirror has data that the source may lack, and a new copy would delete it")]
    UnsavedCopy,
    /// The cluster is in this phase.
    #[error("the cluster's role is {0}: wait until the promotion has ended")]
    Promoting(Phase),
}

impl Role {
    /// Whether a start keeps the settings that it omits: the source, the login and the delay.
    pub fn keeps_settings(&self) -> bool {
        self.follows()
    }

    /// The source that a start with these addresses means. Without any, it is the present one.
    ///
    /// # Errors
    /// They name no source.
    pub fn source_address(&self, from: &[String]) -> Result<SourceAddress, StartRefusal> {
        let from = if from.is_empty() && self.keeps_settings() { &self.peer } else { from };
        match from {
            [] => Err(StartRefusal::NoSource),
            [destination] if !is_url(destination) => Ok(SourceAddress::Archive(destination.clone())),
            urls if urls.iter().all(|url| is_url(url)) => Ok(SourceAddress::Cluster(urls.to_vec())),
            _ => Err(StartRefusal::MixedAddresses),
        }
    }

    /// Checks the running cluster that has answered at the source's URLs.
    ///
    /// # Errors
    /// It cannot be followed.
    pub fn check_source(&self, source: &Role, versions: Versions) -> Result<(), StartRefusal> {
        match source.phase {
            _ if source.cluster == self.cluster => Err(StartRefusal::OwnSource),
            _ if versions.source > versions.mirror => Err(StartRefusal::NewerSource(versions.source)),
            Phase::Primary => Ok(()),
            phase => Err(StartRefusal::SourceNotPrimary(phase)),
        }
    }

    /// Makes the cluster a mirror. If the new role has the same `relay`, nothing is copied again.
    ///
    /// # Errors
    /// A new copy would delete data that is nowhere else, or a promotion is under way.
    pub fn start(&self, start: Start, holdings: &Holdings) -> Result<Change, StartRefusal> {
        let is_stuck = self.is_diverged || holdings.is_declined;
        let resumes = self.phase == Phase::Mirror
            && (self.timeline, self.log) == (start.timeline, start.log)
            && !is_stuck
            && !start.is_saved;
        if !resumes {
            self.check_may_be_emptied(holdings, start.is_saved)?;
        }
        let kept_delay_ms = if self.keeps_settings() { self.delay_ms } else { 0 };
        Ok(self.change_to(Role {
            phase: Phase::Mirror,
            cluster: if self.generation == 0 { start.cluster } else { self.cluster },
            timeline: start.timeline,
            log: start.log,
            peer: start.peer,
            relay: if resumes { self.relay } else { self.generation + 1 },
            delay_ms: start.delay_ms.unwrap_or(kept_delay_ms),
            ..Role::default()
        }))
    }

    /// Stops following a source that has lost writes which this mirror has. The mirror keeps its data.
    pub fn diverge(&self) -> Change {
        self.change_to(Role { is_diverged: true, ..self.clone() })
    }

    fn check_may_be_emptied(&self, holdings: &Holdings, is_saved: bool) -> Result<(), StartRefusal> {
        match self.phase {
            Phase::Primary => {
                holdings.used_keyspace.clone().map_or(Ok(()), |name| Err(StartRefusal::NotEmpty(name)))
            }
            Phase::Superseded | Phase::Mirror if is_saved => Ok(()),
            Phase::Superseded => Err(StartRefusal::UnsavedWrites { since_ms: self.forced_at_ms }),
            Phase::Mirror if holdings.is_complete => Err(StartRefusal::UnsavedCopy),
            Phase::Mirror => Ok(()),
            phase => Err(StartRefusal::Promoting(phase)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::role::tests::{TIMELINE, WEST, east, urls, west};
    use super::*;

    const HOUR_MS: u64 = 3_600_000;

    #[derive(Debug, PartialEq)]
    enum Data {
        Kept,
        Copied,
    }

    #[test]
    fn data_is_copied_again_only_if_nothing_is_lost_by_that() {
        use StartRefusal::{NotEmpty, Promoting, UnsavedCopy, UnsavedWrites};
        let mirror = west(Phase::Mirror);
        let diverged = mirror.diverge().role().clone();
        let superseded = Role { forced_at_ms: Some(7), ..east(Phase::Superseded) };
        let nothing = Holdings::default();
        let keys = Holdings { used_keyspace: Some("carts".to_owned()), ..Holdings::default() };
        let complete = Holdings { is_complete: true, ..Holdings::default() };
        let declined = Holdings { is_declined: true, ..complete.clone() };
        let same = request();
        let saved = Start { is_saved: true, ..request() };
        let repaired = Start { log: 99, ..request() };
        let stranger = Start { timeline: 99, ..request() };
        let cases = [
            (&Role::default(), &nothing, &same, Ok(Data::Copied)),
            (&Role::default(), &keys, &saved, Err(NotEmpty("carts".to_owned()))),
            (&mirror, &complete, &same, Ok(Data::Kept)),
            (&mirror, &nothing, &same, Ok(Data::Kept)),
            (&mirror, &complete, &saved, Ok(Data::Copied)),
            (&mirror, &complete, &stranger, Err(UnsavedCopy)),
            (&mirror, &complete, &repaired, Err(UnsavedCopy)),
            (&mirror, &nothing, &stranger, Ok(Data::Copied)),
            (&mirror, &declined, &same, Err(UnsavedCopy)),
            (&mirror, &declined, &saved, Ok(Data::Copied)),
            (&diverged, &complete, &same, Err(UnsavedCopy)),
            (&diverged, &complete, &saved, Ok(Data::Copied)),
            (&superseded, &nothing, &stranger, Err(UnsavedWrites { since_ms: Some(7) })),
            (&superseded, &nothing, &saved, Ok(Data::Copied)),
            (&west(Phase::Switching), &complete, &same, Err(Promoting(Phase::Switching))),
            (&east(Phase::Frozen), &nothing, &saved, Err(Promoting(Phase::Frozen))),
        ];
        for (role, holdings, start, expected) in cases {
            let data = |next: Change| if next.role().relay == role.relay { Data::Kept } else { Data::Copied };
            let found = role.start(start.clone(), holdings).map(data);
            assert_eq!(found, expected, "{role:?} with {holdings:?} gets {start:?}");
        }
    }

    #[test]
    fn a_repeated_start_keeps_the_delay_unless_it_names_one() {
        let delayed = Role { delay_ms: HOUR_MS, ..west(Phase::Mirror) };
        let cases = [
            (request(), HOUR_MS),
            (Start { is_saved: true, ..request() }, HOUR_MS),
            (Start { delay_ms: Some(5), ..request() }, 5),
            (Start { delay_ms: Some(0), ..request() }, 0),
        ];
        for (start, delay_ms) in cases {
            let next = delayed.start(start.clone(), &Holdings::default()).unwrap();
            assert_eq!(next.role().delay_ms, delay_ms, "{start:?}");
        }
    }

    #[test]
    fn only_a_mirror_keeps_its_source_when_none_is_named() {
        let bucket = "s3://bucket/althing".to_owned();
        let old_primary = Role { peer: urls("west"), ..east(Phase::Superseded) };
        let cases = [
            (west(Phase::Mirror), vec![], Ok(SourceAddress::Cluster(urls("east")))),
            (west(Phase::Mirror), urls("moved"), Ok(SourceAddress::Cluster(urls("moved")))),
            (Role::default(), vec![bucket.clone()], Ok(SourceAddress::Archive(bucket.clone()))),
            (Role::default(), vec![], Err(StartRefusal::NoSource)),
            (old_primary, vec![], Err(StartRefusal::NoSource)),
            (Role::default(), [urls("east"), vec![bucket]].concat(), Err(StartRefusal::MixedAddresses)),
        ];
        for (role, from, expected) in cases {
            assert_eq!(role.source_address(&from), expected, "{from:?} at {role:?}");
        }
    }

    #[test]
    fn a_source_is_another_primary_that_is_not_newer() {
        let cases = [
            (east(Phase::Primary), 3, Ok(())),
            (east(Phase::Primary), 5, Err(StartRefusal::NewerSource(5))),
            (east(Phase::Frozen), 4, Err(StartRefusal::SourceNotPrimary(Phase::Frozen))),
            (west(Phase::Primary), 4, Err(StartRefusal::OwnSource)),
        ];
        for (source, version, expected) in cases {
            let versions = Versions { source: version, mirror: 4 };
            assert_eq!(west(Phase::Mirror).check_source(&source, versions), expected);
        }
    }

    fn request() -> Start {
        Start {
            peer: urls("east"),
            timeline: TIMELINE,
            log: 0,
            delay_ms: None,
            is_saved: false,
            cluster: WEST,
        }
    }
}
