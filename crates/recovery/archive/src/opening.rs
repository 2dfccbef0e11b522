//! Makes this leader the writer of its cluster's timeline, or of a new one.
//!
//! ```text
//!   read the record ──▶ inspect its timeline ──▶ the core decides ──▶ (create a timeline) ──▶ record the new writer
//! ```
//!
//! The record is read after a quorum has confirmed this leader, and is replaced only if it has not changed since. So a greater writer is
//! always a later leader. A timeline of release 0.4.0 has no record, and is recognised by the members' disks.

use keyspaces::DURABILITY_OPTION;
use keyspaces::fork::{Fork, HistoryId, Position};
use recovery_core::archive::writer::{Settings, Stop, Writer};
use recovery_core::archive::{
    Ancestry, Cause, Decision, FileName, Head, Home, Opening, Origin, Situation, WriterId,
};
use service_kit::ApiError;
use sim_hooks::{planted, reached};
use timeline::{Survey, Timeline, marker, time};
use tokio::time::Instant;
use types::sync::lock;
use types::with_sources;

use crate::record::Record;
use crate::{Archive, Error};

/// A timeline that this leader may write to.
pub(crate) struct Opened {
    pub(crate) timeline: Timeline,
    pub(crate) home: Home,
    pub(crate) writer: Writer,
    pub(crate) settings: Settings,
    /// The cluster's last fork, as the index names it.
    pub(crate) fork: Option<Fork>,
    /// A quorum has confirmed that this member still led at this time.
    pub(crate) confirmed_at: Instant,
}

/// The timeline, its new writer, and what that one goes on from.
struct Claim {
    home: Home,
    writer: WriterId,
    head: Head,
}

impl Archive {
    /// Clients are served shortly before the first timeline begins. A listing must then find an empty destination, and not a wrong path.
    /// Once the cluster has a timeline, a missing directory may be a volume that is not mounted, so it is left alone.
    pub(crate) async fn create_destination(&self) {
        let keyspaces = self.cluster.keyspaces();
        keyspaces.default_store().wait_ready().await;
        if Record::read(keyspaces).is_ok_and(|record| !matches!(record.ancestry, Ancestry::Archiving(_)))
            && let Err(error) = self.destination.create_directory("").await
        {
            tracing::warn!("cannot create the directory of the continuous archive: {}", with_sources(&error));
        }
    }

    /// `stop` is why this leader's last writer has stopped.
    pub(crate) async fn open(&self, epoch: u64, stop: Option<Stop>) -> Result<Opened, Error> {
        let (keyspaces, settings) = (self.cluster.keyspaces(), self.settings());
        let mut opening = Opening::new(settings, time::now_ms(), self.board.has_met_writer(), stop);
        let confirmed_at = Instant::now();
        self.confirm_leadership(epoch).await?;
        let record = Record::read(keyspaces)?;
        let Claim { mut home, writer, head } = match &record.ancestry {
            Ancestry::Archiving(home) => self.claim(&mut opening, home.clone()).await?,
            ancestry => self.claim_first(&mut opening, ancestry).await?,
        };
        home.location = self.destination.location().to_owned();
        home.destination = Some(self.destination_id(&home.timeline, home.destination).await?);
        record.replace(keyspaces, &Ancestry::Archiving(home.clone())).await?;
        let timeline = self.timeline(&home.timeline);
        tracing::info!(timeline = timeline.location(), "this member writes the continuous archive");
        if head.is_rebuilt {
            tracing::warn!(
                "the index of the continuous archive was lost or damaged, and is rebuilt from its segments"
            );
        }
        self.board.continue_after(head.index.last_cut_id.unwrap_or(head.index.end_ms));
        lock(&self.findings).note_opened(&home);
        let fork = keyspaces.last_fork()?;
        let mut index = (*head.index).clone();
        index.cluster_id = Some(format!("{:x}", keyspaces.default_store().cluster_id()));
        index.fork = fork.as_ref().map(serde_json::to_value).transpose()?;
        let writer =
            Writer::new(self.now(), writer, index, opening.wall_ms(), settings, timeline.current_key());
        Ok(Opened { timeline, home, writer, settings, fork, confirmed_at })
    }

    /// For a cluster without a recorded timeline.
    async fn claim_first(&self, opening: &mut Opening, ancestry: &Ancestry) -> Result<Claim, Error> {
        let survey = self.survey().await?;
        for (_, error) in &survey.unreadable {
            tracing::warn!("the continuous archive leaves a timeline alone: {}", with_sources(error));
        }
        match Home::adopt(&survey.holdings, &self.situation()?) {
            Some(home) => self.claim(opening, home).await,
            None => {
                let origin = ancestry.first_origin(&survey.holdings, opening.wall_ms());
                self.begin(origin).await
            }
        }
    }

    async fn claim(&self, opening: &mut Opening, mut home: Home) -> Result<Claim, Error> {
        let timeline = self.timeline(&home.timeline);
        loop {
            let found = timeline.inspect().await?;
            let situation = self.situation()?;
            match opening.decide(&home, &situation, &found) {
                Decision::Continue(head) => {
                    let greatest = found.listing.keys().filter_map(FileName::writer).max();
                    let writer = home.add_writer(&head, greatest.as_ref(), encryption::random_id() as u32);
                    return Ok(Claim { home, writer, head });
                }
                Decision::Watch(delay) => tokio::time::sleep(delay).await,
                Decision::Fork(origin) => {
                    reached!("a timeline forks");
                    if opening.has_found_copy(&home, &situation, origin.cause) {
                        self.record_copy(origin.cause).await.map_err(Error::Twin)?;
                    }
                    tracing::warn!(
                        parent = timeline.location(),
                        "the continuous archive begins a new timeline: {}",
                        reason(origin.cause)
                    );
                    return self.begin(origin).await;
                }
                Decision::WrongDestination => {
                    let (location, id) =
                        (self.destination.location().to_owned(), home.destination.unwrap_or_default());
                    return Err(Error::WrongDestination { location, timeline: home.timeline, id });
                }
            }
        }
    }

    /// It comes before the new timeline, in which nothing would show the copy again.
    async fn record_copy(&self, cause: Cause) -> Result<(), ApiError> {
        planted!(TwinHoldsNothing => return Ok(()));
        // A log that is not synced falls behind the archive whenever all members lose power.
        let is_unsynced =
            |it: &keyspaces::Keyspace| it.options.get(DURABILITY_OPTION).is_some_and(|it| it == "memory");
        if cause == Cause::Diverged && self.cluster.keyspaces().catalog().keyspaces().iter().any(is_unsynced)
        {
            return Ok(());
        }
        let host = self.cluster.host();
        let Some(system) = host.system_if_created()? else {
            return host.record_twin(HistoryId::default()).await;
        };
        system.barrier().await?;
        host.record_twin(system.history()?.id).await
    }

    /// Whether the cluster has the history with which the timeline was opened.
    pub(crate) fn is_as_opened(&self, opened: &Opened) -> bool {
        let has_same_history = |fork: Option<Fork>| {
            fork == opened.fork
                && Fork::history_after(fork)
                    .relation_of(Position::Log(HistoryId(opened.home.log)))
                    .is_contained()
        };
        self.cluster.keyspaces().last_fork().is_ok_and(has_same_history)
    }

    async fn begin(&self, origin: Origin) -> Result<Claim, Error> {
        let (home, head) = Home::begin(
            &self.situation()?,
            Timeline::new_name(),
            Some(origin),
            encryption::random_id() as u32,
        );
        self.timeline(&home.timeline).create(&head).await?;
        Ok(Claim { home, writer: head.writer.clone(), head })
    }

    /// The id in the destination's marker. If there is none, it gets the `known` one, or a new one.
    async fn destination_id(&self, timeline: &str, known: Option<String>) -> Result<String, Error> {
        match marker::read(&self.destination).await? {
            Some(id) => Ok(id),
            None => Ok(marker::write(&self.destination, timeline, known).await?),
        }
    }

    fn situation(&self) -> Result<Situation, Error> {
        let mirroring = self.cluster.keyspaces().default_store().mirroring().borrow().clone();
        Ok(Situation {
            log: self.cluster.keyspaces().history()?.log.0,
            location: self.destination.location().to_owned(),
            disks: self.cluster.disks(),
            // A promotion by force leaves no source, but it is a step of a new generation.
            promotion: mirroring.and_then(|it| {
                it.source
                    .as_ref()
                    .map(|source| source.applied.0)
                    .or(Some(it.step.generation).filter(|it| *it > 0))
            }),
        })
    }

    pub(crate) async fn survey(&self) -> Result<Survey, Error> {
        Ok(Survey::of(&self.destination, None, self.cluster.keyspaces().config().encryption.as_ref()).await?)
    }

    fn timeline(&self, name: &str) -> Timeline {
        Timeline::new(
            self.destination.clone(),
            name.to_owned(),
            self.cluster.keyspaces().config().encryption.clone(),
        )
    }
}

/// Why a timeline was begun, for operators.
pub(crate) fn reason(cause: Cause) -> &'static str {
    match cause {
        Cause::New => "the cluster had none",
        Cause::Restored => "the cluster was restored",
        Cause::Foreign => {
            "another cluster wrote to the last one, so one of the two runs on a copy of the other's disks"
        }
        Cause::Diverged => {
            "the last one may have writes that this cluster lacks, as after a repair or a start from old disks"
        }
        Cause::Lost => "the last one was removed or is damaged beyond use, and its moments are lost",
        Cause::Moved => "--backup-to has changed",
        Cause::Promoted => "the cluster was a mirror, and has been promoted",
    }
}
