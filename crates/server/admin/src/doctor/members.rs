//! What members say: to a client's questions, and on their metrics pages.

use std::time::{Duration, Instant, SystemTime};

use super::facts::{Member, State, Told};
use client::groups::GroupStatus;
use client::metrics_page::{Page, label};
use client::rings::RingStatus;
use client::{CallError, Client, ServerStatus, members};

/// Answers that a round trip is the median of.
const ROUND_TRIPS: usize = 9;

/// Without a quorum a server holds a read for longer than anybody wants to wait for a diagnosis.
pub const QUORUM_TIMEOUT: Duration = Duration::from_secs(3);

/// Asks every member of the cluster that the endpoints belong to.
///
/// # Errors
/// Why nobody can be asked who they are.
pub async fn examine(client: &Client) -> Result<Vec<Member>, CallError> {
    let mut examined = Vec::new();
    for member in members::known_members(client).await? {
        let state = ask_any(client, &member.client_urls).await;
        let has_started = !member.name.is_empty();
        let name = if has_started { member.name } else { format!("{:x}", member.id) };
        examined.push(Member { id: member.id, name, is_learner: member.is_learner, has_started, state });
    }
    Ok(examined)
}

/// Whether the cluster answers a linearizable read.
pub async fn has_quorum(client: &Client) -> bool {
    members::members(&client.with_timeout(QUORUM_TIMEOUT)).await.is_ok()
}

/// Asks a member at the first of its URLs that works from here.
async fn ask_any(client: &Client, urls: &[String]) -> Result<State, CallError> {
    let mut state = Err(CallError::unreachable("it has never started"));
    for url in urls {
        state = match client.at(url) {
            Ok(alone) => ask(&alone).await,
            Err(failure) => Err(CallError::unreachable(failure.what())),
        };
        if state.is_ok() {
            break;
        }
    }
    state
}

async fn ask(member: &Client) -> Result<State, CallError> {
    let status = member.try_status().await?;
    let mut round_trips = Vec::new();
    for _ in 0..ROUND_TRIPS {
        let started = Instant::now();
        member.try_status().await?;
        round_trips.push(started.elapsed());
    }
    round_trips.sort_unstable();
    Ok(state(status, round_trips[ROUND_TRIPS / 2], page(member).await))
}

/// What follows from a member's status, and from its metrics with the time at which it wrote them.
pub fn state(status: ServerStatus, round_trip: Duration, page: Option<(Page, SystemTime)>) -> State {
    State {
        round_trip,
        leader: status.leader,
        committed: status.index,
        applied: status.applied,
        size_bytes: status.size_bytes,
        quota_bytes: status.quota_bytes,
        version: status.version,
        consensus: status.consensus,
        errors: status.errors,
        told: page.map_or_else(Told::default, |(page, at)| told(&page, at)),
    }
}

/// A member's metrics, and when it wrote them, as far as can be known: half way between question and answer.
async fn page(member: &Client) -> Option<(Page, SystemTime)> {
    let (started, asked_at) = (Instant::now(), SystemTime::now());
    let page = Page::fetch(member).await?;
    Some((page, asked_at + started.elapsed() / 2))
}

fn told(page: &Page, at: SystemTime) -> Told {
    let at = at.duration_since(SystemTime::UNIX_EPOCH).unwrap_or(Duration::ZERO).as_secs_f64();
    let release = page.samples("althing_build_info").find_map(|(labels, _)| label(labels, "version"));
    let certificates = page.samples("althing_certificate_expiry_timestamp_seconds");
    Told {
        groups: GroupStatus::all(page),
        rings: RingStatus::all(page),
        release: release.map(str::to_owned),
        clock_ahead: page.value("althing_clock_timestamp_seconds").map(|clock| clock - at),
        log_sync: page.slowest("etcd_disk_wal_fsync_duration_seconds"),
        peers: page.slowest("etcd_network_peer_round_trip_time_seconds"),
        files: page.value("os_fd_used").zip(page.value("os_fd_limit")),
        certificates: certificates
            .map(|(labels, expires)| (label(labels, "port").unwrap_or_default().to_owned(), expires - at))
            .collect(),
        has_no_vote: page.value("etcd_server_is_learner") == Some(1.0),
        is_recovering: page.value("althing_recovering") == Some(1.0),
        damaged: page.value("althing_log_damaged_at_start").unwrap_or(0.0)
            + page.value("althing_scrub_damage_total").unwrap_or(0.0),
        rebuilds: page.value("althing_state_rebuilds_total").unwrap_or(0.0),
        mismatches: page.value("althing_state_mismatches_total").unwrap_or(0.0),
    }
}
