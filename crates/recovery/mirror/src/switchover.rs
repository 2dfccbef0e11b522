//! Both sides of a switchover, and the old source's side of a forced promotion.
//!
//! ```text
//!   the mirror:   prepare ──▶ catch up ──▶ freeze ──▶ last cut ──▶ Opening (the decision) ──▶ Primary
//!   the source:   checks that it could follow        Frozen ── asks how it has ended ──▶ Mirror, or Primary again
//! ```
//!
//! It is a two-phase commit that the mirror decides. A frozen source never decides by itself, so it stays frozen while it cannot ask.

use std::sync::Arc;
use std::time::Duration;

use keyspaces::GroupId;
use service_kit::ApiError;
use state_machine::mirror::Action;
use timeline::time::now_ms;
use tokio::time::{Instant, sleep};

use crate::api::Phase;
use crate::driver::{Session, promoted};
use crate::live::Live;
use crate::protocol::{self, Attachment, Cursor, Handover};
use crate::receive::KnownPages;
use crate::relay::{Item, Moment, Position, Ring};
use crate::role::{Role, rings_of, shards_of};
use crate::source::Source;
use crate::{Mirror, RETRY_DELAY, Result, unavailable};

/// The source is frozen once a round of catching up is this short, or after so many rounds.
const CAUGHT_UP: Duration = Duration::from_millis(750);
const ROUNDS_MAX: usize = 20;
/// A switchover is given up when a step has failed for this long.
const PATIENCE: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

impl Mirror {
    pub(crate) fn handover(&self, role: &Role, peer: &Live) -> Handover {
        let urls = self
            .cluster
            .host()
            .members()
            .into_iter()
            .flat_map(|member| member.client_urls)
            .filter(|url| crate::role::is_url(url));
        Handover {
            role: role.clone(),
            version: self.keyspaces().default_store().version(),
            urls: urls.collect(),
            login: peer.login.clone(),
        }
    }

    /// The mirror's side.
    pub(crate) async fn switch_over(self: &Arc<Self>, role: &Role) -> Result<()> {
        let session = self.session(role).await?;
        let next = match session.take_over().await {
            Ok(()) => {
                let catalog = self.catalog()?;
                Role {
                    switchover: role.switchover,
                    handback: [shards_of(&catalog), rings_of(&catalog)].concat(),
                    ..promoted(role)
                }
            }
            Err(error) => Role {
                phase: Phase::Mirror,
                switchover: 0,
                abort_reason: Some(error.message),
                ..role.clone()
            },
        };
        self.set_role(next).await.map(drop)
    }

    async fn check_may_yield(&self, Handover { role: successor, version, .. }: &Handover) -> Result<Role> {
        let (role, own_version) = (self.current_role().await?, self.keyspaces().default_store().version());
        if *version != own_version {
            return Err(ApiError::conflict(format_args!(
                "the source has version {own_version}, and the mirror {version}: finish the upgrade first"
            )));
        }
        // Calls can arrive late, so a switchover replaces only an earlier one.
        let is_same_or_later = role.successor == successor.cluster && role.switchover <= successor.switchover;
        match role.phase {
            _ if role.timeline != successor.timeline => {
                Err(ApiError::conflict("the cluster there is not this mirror's source"))
            }
            Phase::Primary => Ok(role),
            Phase::Frozen if is_same_or_later => Ok(role),
            phase => Err(ApiError::conflict(format_args!("the source's role is {phase}"))),
        }
    }

    /// Refuses a switchover after which this cluster could not follow the new primary.
    pub(crate) async fn prepare_to_yield(&self, handover: Handover) -> Result<()> {
        self.check_may_yield(&handover).await?;
        let cannot_follow = |why: &dyn std::fmt::Display| {
            ApiError::conflict(format_args!("the source could not follow this cluster afterwards: {why}"))
        };
        let answer = Live::new(self, &handover.urls, handover.login.clone())
            .hello(true)
            .await
            .map_err(|error| cannot_follow(&error))?;
        if answer.role.cluster != handover.role.cluster {
            return Err(cannot_follow(&"its --advertise-client-urls lead to another cluster"));
        }
        self.ensure_relay().await?.set_login(&handover.login).await
    }

    pub(crate) async fn freeze_for(&self, handover: Handover) -> Result<()> {
        let mut role = self.check_may_yield(&handover).await?;
        let Role { cluster: successor, switchover, .. } = handover.role;
        if (role.phase, role.switchover) != (Phase::Frozen, switchover) {
            role = self
                .set_role(Role {
                    successor,
                    switchover,
                    frozen_ms: now_ms(),
                    peer: handover.urls,
                    ..role.bare(Phase::Frozen)
                })
                .await?;
        }
        if env::is_planted("switchover-without-freeze") {
            return Ok(());
        }
        self.freeze_all(&role).await
    }

    /// The frozen source's side.
    pub(crate) async fn await_outcome(&self, role: &Role) -> Result<()> {
        if !env::is_planted("switchover-without-freeze") {
            self.step_default(role, Action::Freeze).await?;
        }
        let peer = self.peer(role).await?;
        let next = loop {
            let other = peer.hello(false).await?.role;
            match other.phase {
                _ if other.cluster != role.successor => {
                    return Err(unavailable("the cluster at the mirror's address is another one"));
                }
                Phase::Mirror | Phase::Switching
                    if other.generation > role.switchover && other.switchover != role.switchover =>
                {
                    break role.bare(Phase::Primary);
                }
                Phase::Switching if env::is_planted("frozen-source-gives-up") => {
                    break role.bare(Phase::Primary);
                }
                _ if other.succeeds(role.timeline) && other.forced_at_ms.is_some() => {
                    break superseded(role, &other, role.peer.clone());
                }
                Phase::Primary if other.succeeds(role.timeline) && other.switchover == role.switchover => {
                    break self.attach(role, &peer, other.timeline).await?;
                }
                _ => sleep(POLL_INTERVAL).await,
            }
        };
        self.set_role(next).await.map(drop)
    }

    /// Begins the relay log where the new primary was opened. Both clusters have the same data there, so nothing is copied.
    async fn attach(&self, role: &Role, peer: &Live, timeline: u64) -> Result<Role> {
        self.step_others(role, |_| Action::Freeze).await?;
        let (attachments, rings) =
            (peer.call::<Vec<Attachment>>(protocol::HANDBACK, &timeline).await?, rings_of(&self.catalog()?));
        let (relay, own_ms) = (role.generation + 1, now_ms());
        let fill = |appender: &mut crate::relay::Appender| {
            for Attachment { part, handback } in attachments {
                if let Some(handback) = handback {
                    let cursor = Cursor { group: GroupId(part.id), slot: handback.slot, fingerprint: None };
                    appender.push(&Item {
                        kind: Item::STEP,
                        shard: part.shard.clone(),
                        body: handback.action,
                    });
                    appender.head.positions.push(Position { shard: part.shard, cursor });
                } else if rings.iter().any(|ring| ring.shard == part.shard) {
                    appender.head.rings.push(Ring { part, is_copied: true });
                }
            }
            // The freeze may be long ago, and nothing later is known to be here.
            appender.push_cut(Moment { source_ms: role.frozen_ms, own_ms: own_ms.min(role.frozen_ms) });
        };
        self.relay()?.begin(relay, fill).await?;
        Ok(Role { timeline, relay, peer: role.peer.clone(), ..role.bare(Phase::Mirror) })
    }

    /// The new primary's answer to that. A keyspace that has been deleted or replaced since then is left out.
    pub(crate) async fn attachments(&self, timeline: u64) -> Result<Vec<Attachment>> {
        let (role, catalog, mut attachments) = (self.current_role().await?, self.catalog()?, Vec::new());
        if (role.phase, role.timeline) != (Phase::Primary, timeline) {
            return Err(ApiError::conflict("the cluster there is no longer the primary"));
        }
        for part in role.handback {
            if rings_of(&catalog).contains(&part) {
                attachments.push(Attachment { part, handback: None });
            } else if shards_of(&catalog).contains(&part)
                && let Some(handback) = self.handback(GroupId(part.id)).await?
            {
                attachments.push(Attachment { part, handback: Some(handback) });
            }
        }
        Ok(attachments)
    }

    /// Stops writing if `successor` has taken this cluster's place by force. Returns the role afterwards.
    pub(crate) async fn supersede(&self, Handover { role: successor, urls, .. }: Handover) -> Result<Role> {
        let mut role = self.current_role().await?;
        if !successor.succeeds(role.timeline) {
            return Ok(role);
        }
        match role.phase {
            Phase::Primary | Phase::Frozen => {
                role = self.set_role(superseded(&role, &successor, urls)).await?;
                tracing::error!(
                    "a mirror was promoted by force, so this cluster stops writing; see `althing mirror status`"
                );
            }
            Phase::Switching => {
                let abort_reason = Some("its source was promoted by force".to_owned());
                return self
                    .set_role(Role { phase: Phase::Mirror, switchover: 0, abort_reason, ..role })
                    .await;
            }
            Phase::Opening | Phase::Forcing => {
                return Err(unavailable("the cluster there is being promoted"));
            }
            Phase::Mirror => return Ok(role),
            Phase::Superseded => {}
        }
        self.step_default(&role, Action::Freeze).await?;
        self.step_others(&role, |_| Action::Freeze).await.map(|()| role)
    }
}

fn superseded(role: &Role, successor: &Role, peer: Vec<String>) -> Role {
    Role {
        peer_timeline: successor.timeline,
        forced_at_ms: successor.forced_at_ms,
        peer,
        ..role.bare(Phase::Superseded)
    }
}

impl Session {
    /// Returns once this cluster has applied every write that the source has acknowledged, and the source acknowledges no more.
    async fn take_over(&self) -> Result<()> {
        // One connection for all calls, so that a silent member is passed over before the source is frozen.
        let peer = Arc::new(self.mirror.peer(&self.role).await?);
        let (handover, source) = (self.mirror.handover(&self.role, &peer), Source::Live(peer.clone()));
        persist(|| peer.call::<bool>(protocol::PREPARE, &handover)).await?;
        let mut known = KnownPages::new();
        self.catch_up_rings(&source, &mut known).await?;
        for _ in 0..ROUNDS_MAX {
            let begun = Instant::now();
            persist(|| self.catch_up(&source)).await?;
            if begun.elapsed() < CAUGHT_UP {
                break;
            }
        }
        persist(|| peer.call::<bool>(protocol::FREEZE, &handover)).await?;
        if env::is_planted("switchover-without-last-cut") {
            return Ok(());
        }
        self.catch_up_rings(&source, &mut known).await?;
        persist(|| self.catch_up(&source)).await
    }

    /// The cut that follows makes them count.
    async fn catch_up_rings(&self, source: &Source, known: &mut KnownPages) -> Result<()> {
        self.relay.barrier().await?;
        for ring in self.relay.head()?.rings.into_iter().filter(|ring| ring.is_copied) {
            self.receive_ring(source, &ring.part, known, true).await?;
        }
        Ok(())
    }

    async fn catch_up(&self, source: &Source) -> Result<()> {
        self.receive_cut(source).await?;
        self.apply_due(0).await
    }
}

/// Repeats an attempt that an election on either side can make fail. A refusal is final.
async fn persist<T, F: Future<Output = Result<T>>>(attempt: impl Fn() -> F) -> Result<T> {
    let deadline = Instant::now() + PATIENCE;
    loop {
        match attempt().await {
            Err(error) if error.status.is_server_error() && Instant::now() < deadline => {
                sleep(RETRY_DELAY).await
            }
            outcome => return outcome,
        }
    }
}
