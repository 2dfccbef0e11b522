//! The routes that start and promote a mirror. They check and store a new role, and the driver does the rest.

use std::sync::Arc;
use std::time::Duration;

use http::{Request, StatusCode};
use keyspaces::GroupId;
use kv::Need;
use service_kit::{ApiError, Identity, MONITORING_ROLE, Route, json};
use serving::http::Body;
use serving::routes::{Access, Operation, Outcome, Schema, handler};
use state_machine::mirror::{Action, StepNumber};
use timeline::time::{self, now_ms};

use crate::api::{
    COMPARE_PATH, MirrorStatus, PATH, PROMOTE_PATH, Phase, PromoteMirror, StartMirror, UNSAVED,
};
use crate::archived::{Archived, timeline_id};
use crate::driver::promoted;
use crate::groups::CANNOT_APPLY;
use crate::live::Live;
use crate::protocol::{Handover, Hello, Login};
use crate::role::{Role, Shard, is_url, rings_of, shards_of};
use crate::{Mirror, Result, unavailable};

/// How long the other cluster may take to show that it is there.
const PROBE_TIMEOUT: Duration = Duration::from_secs(12);

pub(crate) fn routes(mirror: &Arc<Mirror>) -> Vec<Route> {
    let describe = |id, summary| {
        Operation::new("mirror", id, summary).response(
            200,
            "The cluster's role.",
            Schema::of::<MirrorStatus>(),
        )
    };
    let refused = |operation: Operation| {
        operation
            .error(409, "The role or the data of either cluster does not allow it.")
            .error(412, "The upgrade is not finalized.")
    };
    let describe_show = describe("getMirror", "Show the cluster's role, and how far a mirror is behind")
        .description("Needs the role althing:monitoring or root, and no quorum.");
    let describe_start = refused(
        describe("startMirror", "Make this cluster the mirror of another").body(Schema::of::<StartMirror>()),
    )
    .error(400, "The source is neither URLs nor one destination.");
    let describe_promote = refused(
        describe("promoteMirror", "Begin to make this mirror the primary")
            .body(Schema::of::<PromoteMirror>()),
    );
    let describe_compare =
        refused(describe("compareMirror", "Begin to compare this mirror's digests with its source's"));
    vec![
        Route::get(PATH, Access::LocalUser, Some(describe_show), handler(mirror, show)),
        Route::put(PATH, Access::Root, Some(describe_start), handler(mirror, start)),
        Route::post(PROMOTE_PATH, Access::Root, Some(describe_promote), handler(mirror, promote)),
        Route::post(COMPARE_PATH, Access::Root, Some(describe_compare), handler(mirror, compare)),
    ]
}

async fn show(mirror: Arc<Mirror>, caller: Identity, _: Request<Body>) -> Outcome {
    caller.require(&[Need::BuiltIn(MONITORING_ROLE)])?;
    Ok(json::ok(&mirror.status()))
}

async fn start(mirror: Arc<Mirror>, _: Identity, request: Request<Body>) -> Outcome {
    let request: StartMirror = json::read(request.into_body()).await?;
    mirror.check_supported()?;
    mirror.start_following(request).await?;
    Ok(json::ok(&mirror.status()))
}

async fn promote(mirror: Arc<Mirror>, _: Identity, request: Request<Body>) -> Outcome {
    let request: PromoteMirror = json::read(request.into_body()).await?;
    mirror.check_supported()?;
    let role = mirror.current_role().await?;
    let next = mirror.promotion(&role, &request).await?;
    if next != role {
        mirror.set_role(Role { abort_reason: None, ..next }).await?;
    }
    Ok(json::ok(&mirror.status()))
}

async fn compare(mirror: Arc<Mirror>, _: Identity, _: Request<Body>) -> Outcome {
    let role = mirror.current_role().await?;
    if role.phase != Phase::Mirror || !role.has_live_peer() || role.is_diverged {
        return Err(ApiError::conflict("only a mirror that follows a running cluster can compare digests"));
    }
    let (relay, status) = (mirror.relay()?, mirror.status());
    relay.want_comparison(now_ms().max(status.digests.as_ref().map_or(0, |last| last.time_ms + 1))).await?;
    Ok(json::ok(&status))
}

/// A refusal, since no other member of this cluster would do better.
fn unusable(error: ApiError) -> ApiError {
    ApiError::conflict(format_args!("cannot use the source: {error}"))
}

impl Mirror {
    async fn start_following(
        &self,
        StartMirror { mut from, user, password, delay_ms, is_saved }: StartMirror,
    ) -> Result<()> {
        let login = Login { user, password: password.unwrap_or_default() };
        let (source, timeline) = match &from[..] {
            [destination] if !is_url(destination) => {
                from = vec![Archived::open(self, destination).await.map_err(unusable)?.location()];
                (None, timeline_id(&from[0]))
            }
            [_, ..] if from.iter().all(|url| is_url(url)) => {
                let source = self.check_source(&Live::new(self, &from, login.clone())).await?;
                let timeline = source.timeline;
                (Some(source), timeline)
            }
            _ => {
                return Err(ApiError::invalid(
                    "the source must be URLs that begin with http:// or https://, or one destination",
                ));
            }
        };
        let mut role = self.current_role().await?;
        if let Some(source) =
            source.filter(|source| source.succeeds(role.timeline) && role.phase == Phase::Primary)
        {
            let version = self.keyspaces().default_store().version();
            role = self
                .supersede(Handover { role: source, version, urls: from.clone(), login: Login::default() })
                .await?;
        }
        let is_stuck =
            role.is_diverged || self.status().error.is_some_and(|error| error.contains(CANNOT_APPLY));
        let goes_on = role.phase == Phase::Mirror && role.timeline == timeline && !is_stuck && !is_saved;
        if !goes_on {
            self.check_may_be_emptied(&role, is_saved).await?;
        }
        self.ensure_relay().await?.set_login(&login).await?;
        if role.generation == 0 {
            role = Some(self.identified_role().await?)
                .filter(|role| role.generation == 1)
                .ok_or_else(|| unavailable("the role has changed"))?;
        }
        let relay = if goes_on { role.relay } else { role.generation + 1 };
        let role =
            self.set_role(Role { timeline, relay, delay_ms, peer: from, ..role.bare(Phase::Mirror) }).await?;
        self.step(&role, &Shard::of_default(), StepNumber { generation: relay, sequence: 0 }, Action::Freeze)
            .await
    }

    async fn check_source(&self, source: &Live) -> Result<Role> {
        let answer = tokio::time::timeout(PROBE_TIMEOUT, source.hello(true))
            .await
            .unwrap_or_else(|_| Err(unavailable("no answer")));
        let Hello { role, version } = answer.map_err(unusable)?;
        let refusal = match role.phase {
            _ if role.cluster == self.current_role().await?.cluster => {
                "the source is this cluster itself".to_owned()
            }
            _ if version > self.keyspaces().default_store().version() => {
                format!("the source has version {version}: upgrade this cluster first")
            }
            Phase::Primary => return Ok(role),
            phase => format!("the source must be a primary, and its role is {phase}"),
        };
        Err(ApiError::conflict(refusal))
    }

    async fn check_may_be_emptied(&self, role: &Role, is_saved: bool) -> Result<()> {
        let unsaved = |why: String| {
            if is_saved { Ok(()) } else { Err(ApiError::new(StatusCode::CONFLICT, UNSAVED, why)) }
        };
        match role.phase {
            Phase::Primary => match self.first_used_keyspace().await? {
                Some(name) => Err(ApiError::conflict(format_args!(
                    "only an empty cluster can become a mirror, and keyspace {name} has keys"
                ))),
                None => Ok(()),
            },
            Phase::Superseded => {
                let since = role
                    .forced_at_ms
                    .map(|cut_ms| format!(" after {}", time::format(cut_ms)))
                    .unwrap_or_default();
                unsaved(format!(
                    "the writes{since} may be only in this cluster, and a new copy would delete them"
                ))
            }
            Phase::Mirror if self.status().complete_ms.is_none() => Ok(()),
            Phase::Mirror => unsaved(
                "this mirror has data that the source may lack, and a new copy would delete it".to_owned(),
            ),
            phase => Err(ApiError::conflict(format_args!(
                "the cluster's role is {phase}: wait until the promotion has ended"
            ))),
        }
    }

    async fn first_used_keyspace(&self) -> Result<Option<String>> {
        let catalog = self.keyspaces().current_catalog().await.map_err(unavailable)?;
        for part in shards_of(&catalog) {
            let mut count = None;
            for host in self.hosts(&catalog, GroupId(part.id)) {
                // Each replica, since any one of them may be behind.
                count = count.max(
                    self.cluster
                        .count(host, GroupId(part.id), None, self.timeout())
                        .await
                        .ok()
                        .map(|count| count.keys),
                );
            }
            // The coordinator stores its epoch as soon as it starts.
            let own = u64::from(part.shard.keyspace == keyspaces::SYSTEM);
            if count
                .ok_or_else(|| unavailable(format_args!("cannot count the keys of shard {}", part.shard)))?
                > own
            {
                return Ok(Some(part.shard.keyspace));
            }
        }
        for ring in rings_of(&catalog) {
            let (store, mut start) = (self.ring_store(&ring.shard.keyspace)?, Some(0));
            while let Some(page) = start {
                let page = store.mirrored_page(page).await.map_err(unavailable)?;
                if page.rows.iter().any(|row| !row.record.is_empty()) {
                    return Ok(Some(ring.shard.keyspace));
                }
                start = page.end;
            }
        }
        Ok(None)
    }

    /// The role that begins the promotion, or `role` itself if one is under way.
    async fn promotion(
        &self,
        role: &Role,
        &PromoteMirror { force, until_ms }: &PromoteMirror,
    ) -> Result<Role> {
        let (status, refuse) = (self.status(), |why: &str| Err(ApiError::conflict(why)));
        match (role.phase, force) {
            (_, false) if until_ms.is_some() => refuse("a time needs --force, since later writes are lost"),
            (Phase::Primary, _) => refuse("this cluster is the primary"),
            (Phase::Opening | Phase::Forcing, _) | (Phase::Switching, false) => Ok(role.clone()),
            (Phase::Mirror | Phase::Switching, _) if status.received_ms.is_none() => {
                refuse("the first copy is not complete")
            }
            (Phase::Mirror | Phase::Switching, true) => {
                match status.complete_ms.filter(|applied_ms| until_ms.is_some_and(|it| it < *applied_ms)) {
                    Some(applied_ms) => refuse(&format!(
                        "the mirror has already applied the writes up to {}",
                        time::format(applied_ms)
                    )),
                    None => Ok(Role { phase: Phase::Forcing, until_ms, switchover: 0, ..role.clone() }),
                }
            }
            (Phase::Mirror, false) if !role.has_live_peer() => {
                refuse("this mirror follows an archive, and cannot stop its source: use --force")
            }
            (Phase::Mirror, false) if role.is_diverged => {
                refuse("the source has lost writes that this mirror has: use --force")
            }
            (Phase::Mirror, false) => match self.probe(role).await {
                Ok(_) => {
                    Ok(Role { phase: Phase::Switching, switchover: role.generation + 1, ..role.clone() })
                }
                Err(error) => {
                    refuse(&format!("a switchover needs the source: {error}; if it is lost, use --force"))
                }
            },
            (Phase::Frozen | Phase::Superseded, false) => {
                refuse("this cluster has stopped writing for its mirror; if that is lost, use --force")
            }
            (Phase::Frozen | Phase::Superseded, true) => match self.probe(role).await {
                Ok(Hello { role: other, .. })
                    if other.cluster == role.successor || other.succeeds(role.timeline) =>
                {
                    refuse("the other cluster still answers, and may take writes")
                }
                _ => Ok(Role {
                    forced_at_ms: Some(role.forced_at_ms.unwrap_or(role.frozen_ms)),
                    ..promoted(role)
                }),
            },
        }
    }

    async fn probe(&self, role: &Role) -> Result<Hello> {
        let hello = async { self.peer(role).await?.hello(false).await };
        tokio::time::timeout(PROBE_TIMEOUT, hello).await.unwrap_or_else(|_| Err(unavailable("no answer")))
    }
}
