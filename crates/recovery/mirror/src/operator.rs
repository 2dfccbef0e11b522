//! The operator's routes. They gather what the core needs for its decision and store the new role, and the driver does the rest.

use std::sync::Arc;
use std::time::Duration;

use etcd_machine::Need;
use http::Request;
use keyspaces::{GroupId, SYSTEM};
use recovery_core::mirror::{
    Holdings, Phase, Promote, PromoteRefusal, Promotion, Received, Role, SourceAddress, Start, Versions,
};
use service_kit::{Identity, MONITORING_ROLE, Route, json};
use serving::http::Body;
use serving::routes::{Access, Operation, Outcome, Schema, handler, path_parameter};
use timeline::time::now_ms;

use crate::api::{
    COMPARE_PATH, FOLLOWERS_PATH, MirrorStatus, PATH, PROMOTE_PATH, PromoteMirror, StartMirror,
};
use crate::archived::{Archived, timeline_id};
use crate::error::{AnswerError, Error, Refusal};
use crate::live::Live;
use crate::pages::page_error;
use crate::parts::{rings_of, shards_of};
use crate::protocol::{Hello, Login};
use crate::role::random_id;
use crate::{Mirror, Result};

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
    let describe_forget =
        refused(describe("forgetMirror", "Make this source forget a mirror that is gone for good"))
            .path("id", Schema::STRING, "The mirror's id, as the status lists it.")
            .error(404, "The cluster has no such mirror.");
    vec![
        Route::get(PATH, Access::LocalUser, Some(describe_show), handler(mirror, show)),
        Route::put(PATH, Access::Root, Some(describe_start), handler(mirror, start)),
        Route::post(PROMOTE_PATH, Access::Root, Some(describe_promote), handler(mirror, promote)),
        Route::post(COMPARE_PATH, Access::Root, Some(describe_compare), handler(mirror, compare)),
        Route::delete(
            &format!("{FOLLOWERS_PATH}{{id}}"),
            Access::Root,
            Some(describe_forget),
            handler(mirror, forget),
        ),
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
    mirror.begin_promotion(Promote { is_forced: request.force, until_ms: request.until_ms }).await?;
    Ok(json::ok(&mirror.status()))
}

async fn compare(mirror: Arc<Mirror>, _: Identity, _: Request<Body>) -> Outcome {
    let role = mirror.current_role().await?;
    if role.phase != Phase::Mirror || !role.has_live_peer() || role.is_diverged {
        return Err(Error::from(Refusal::NothingToCompare).into());
    }
    let status = mirror.status();
    let after_last_ms = status.digests.as_ref().map_or(0, |last| last.time_ms + 1);
    mirror.relay()?.want_comparison(now_ms().max(after_last_ms)).await?;
    Ok(json::ok(&status))
}

async fn forget(mirror: Arc<Mirror>, caller: Identity, request: Request<Body>) -> Outcome {
    let id = path_parameter(&request, "id").to_owned();
    mirror.forget(&id).await?;
    caller.audit(format_args!("made the cluster forget its mirror {id}"));
    Ok(json::ok(&mirror.status()))
}

/// What a start has found at its source.
struct FoundSource {
    peer: Vec<String>,
    timeline: u64,
    log: u64,
}

impl Mirror {
    async fn start_following(&self, request: StartMirror) -> Result<()> {
        let role = self.current_role().await?;
        let address = role.source_address(&request.from)?;
        let login = self.login_for(&role, &request).await?;
        let FoundSource { peer, timeline, log } = self.find_source(address, &login).await?;
        // Again, since the source may have been slow to answer.
        let role = self.current_role().await?;
        let start = Start {
            peer,
            timeline,
            log,
            delay_ms: request.delay_ms,
            is_saved: request.is_saved,
            cluster: random_id(),
        };
        let change = role.start(start, &self.holdings(&role).await?)?;
        self.ensure_relay().await?.set_login(&login).await?;
        self.freeze_for_source(&self.store(change).await?).await
    }

    /// The login that `request` names, or else the one that a mirror has stored.
    async fn login_for(&self, role: &Role, request: &StartMirror) -> Result<Login> {
        let named =
            Login { user: request.user.clone(), password: request.password.clone().unwrap_or_default() };
        match (&request.user, request.clears_login == Some(true)) {
            (Some(_), true) => {
                Err(Refusal::Invalid("a start cannot both name a user and clear the login").into())
            }
            (None, false) if role.keeps_settings() => {
                let stored = self.ensure_relay().await?.login().await?;
                Ok(Login { password: request.password.clone().unwrap_or(stored.password), ..stored })
            }
            _ => Ok(named),
        }
    }

    /// Any failure is a refusal, since no other member of this cluster would do better.
    async fn find_source(&self, address: SourceAddress, login: &Login) -> Result<FoundSource> {
        let unusable = |error| Refusal::UnusableSource(Box::new(error));
        let urls = match address {
            SourceAddress::Cluster(urls) => urls,
            SourceAddress::Archive(destination) => {
                let location = Archived::open(self, &destination).await.map_err(unusable)?.location();
                return Ok(FoundSource { timeline: timeline_id(&location), log: 0, peer: vec![location] });
            }
        };
        let source = probe(&Live::new(self, &urls, login.clone()), true).await.map_err(unusable)?;
        let role = self.current_role().await?;
        let versions =
            Versions { source: source.version.0, mirror: self.keyspaces().default_store().version().0 };
        role.check_source(&source.role, versions)?;
        // An old source may hear of its successor here first.
        if role.phase == Phase::Primary {
            self.supersede(&source.role, urls.clone()).await?;
        }
        Ok(FoundSource { timeline: source.role.timeline, log: source.role.log, peer: urls })
    }

    async fn holdings(&self, role: &Role) -> Result<Holdings> {
        if role.phase == Phase::Primary {
            return Ok(Holdings { used_keyspace: self.first_used_keyspace().await?, ..Holdings::default() });
        }
        if role.phase != Phase::Mirror {
            return Ok(Holdings::default());
        }
        // A replica that lags or does not run must not make a complete copy look like one that may be deleted.
        let relay = self.ensure_relay().await?;
        relay.barrier().await?;
        let report = relay.report();
        Ok(Holdings {
            used_keyspace: None,
            is_complete: relay.head()?.relay == role.relay && relay.progress()?.value.moment().is_some(),
            is_declined: report.generation == role.generation && report.is_declined,
        })
    }

    async fn first_used_keyspace(&self) -> Result<Option<String>> {
        let catalog = self.keyspaces().current_catalog().await?;
        for part in shards_of(&catalog) {
            // The coordinator stores its epoch as soon as it starts.
            let own_keys = u64::from(part.shard.keyspace == SYSTEM);
            if self.cluster.count_current(&catalog, GroupId(part.id), self.timeout()).await?.keys > own_keys {
                return Ok(Some(part.shard.keyspace));
            }
        }
        for keyspace in rings_of(&catalog).into_iter().map(|ring| ring.shard.keyspace) {
            if self
                .paged_replica(&keyspace)?
                .has_keys()
                .await
                .map_err(|error| page_error(&keyspace, error))?
            {
                return Ok(Some(keyspace));
            }
        }
        Ok(None)
    }

    async fn begin_promotion(&self, request: Promote) -> Result<()> {
        let role = self.current_role().await?;
        let MirrorStatus { received_ms, complete_ms, .. } = self.status();
        let change = match role.promote(request, Received { received_ms, complete_ms })? {
            Promotion::UnderWay => return Ok(()),
            Promotion::Begin(change) => change,
            Promotion::AskPeer => {
                let answer = async { probe(&self.peer(&role).await?, false).await }.await;
                let peer = answer.as_ref().ok().map(|hello| &hello.role);
                match (role.promote_after_asking(peer, self.next_history()?), answer) {
                    (Err(PromoteRefusal::SourceSilent), Err(cause)) => {
                        return Err(Refusal::SourceSilent(Box::new(cause)).into());
                    }
                    (decision, _) => decision?,
                }
            }
        };
        self.store(change).await.map(drop)
    }
}

async fn probe(peer: &Live, will_follow: bool) -> Result<Hello> {
    tokio::time::timeout(PROBE_TIMEOUT, peer.hello(will_follow)).await.map_err(|_| AnswerError::TimedOut)?
}
