//! Keeps the routes in force in step with the store, and the snapshot file in step with them.

use std::sync::Arc;
use std::time::{Duration, Instant};

use gateway_control::wire::FeedRequest;
use gateway_control::{Link, Snapshot, SnapshotFile};
use serving::supervise;
use sim_hooks::{knob, reached};
use tokio::sync::watch;

use super::view::View;
use crate::stats::Stats;

const RETRY_DELAY: Duration = Duration::from_millis(250);
/// The least time between two writes of the snapshot file.
const SAVE_PAUSE: Duration = Duration::from_millis(500);
/// A large snapshot is written less often, so that writing takes at most this share of the time.
const SAVE_TIME_DIVISOR: u32 = 10;
knob! {
    /// How often idle connections to backends are checked against their limits.
    const SWEEP_EVERY: Duration = Duration::from_secs(2), simulated: Duration::from_millis(200)..=Duration::from_secs(1);
}

pub(crate) struct Follower {
    view: View,
    file: SnapshotFile,
    stats: Arc<Stats>,
    /// The newest state from the store.
    latest: watch::Sender<Option<Snapshot>>,
}

impl Follower {
    /// Puts the routes of the snapshot `file` in force, if there is one.
    pub(crate) fn new(file: SnapshotFile, mut view: View, stats: Arc<Stats>) -> Follower {
        match file.load() {
            Ok(Some(feed)) => {
                tracing::info!(revision = feed.revision, "the gateway starts from its snapshot");
                reached!("a gateway starts from its snapshot");
                stats.revision.set(feed.revision.unsigned_abs());
                view.apply(feed);
            }
            Ok(None) => {}
            Err(error) => {
                tracing::warn!(path = %file.path.display(), %error, "ignoring the gateway's unreadable snapshot")
            }
        }
        Follower { view, file, stats, latest: watch::Sender::new(None) }
    }

    /// Follows the store until `stop` completes, and then saves what is not saved yet.
    pub(crate) async fn run(mut self, link: Link, stop: impl Future<Output = ()>) {
        let state = (self.latest.subscribe(), self.file.clone());
        let saver =
            serving::spawn(supervise("gateway snapshot", state, |(latest, file)| save_changes(latest, file)));
        let (follower, link) = (tokio::sync::Mutex::new(&mut self), &link);
        tokio::select! {
            () = supervise("gateway routes", &follower, |follower| async move { follower.lock().await.follow(link).await }) => {}
            () = stop => {}
        }
        drop(self);
        saver.await.ok();
    }

    async fn follow(&mut self, link: &Link) {
        let (mut after, mut last_error, mut sweeps) = (None, None, tokio::time::interval(SWEEP_EVERY.get()));
        loop {
            let mut call = std::pin::pin!(link.feed(FeedRequest {
                after,
                acme: true,
                web_server: true,
                real_ip: true,
                draining: true,
                host_prefixes: true
            }));
            let answer = loop {
                tokio::select! {
                    answer = &mut call => break answer,
                    _ = sweeps.tick() => self.view.backends.sweep(),
                }
            };
            match answer {
                Ok(feed) => {
                    let (revision, has_changes) = (feed.revision, feed.reset || !feed.rows.is_empty());
                    if has_changes {
                        self.view.apply(feed);
                        self.latest.send_replace(Some(self.view.snapshot()));
                    }
                    if after.replace(revision).is_none() {
                        tracing::info!(revision, "the gateway follows the store");
                    }
                    self.stats.revision.set(revision.unsigned_abs());
                    self.stats.store_connected.set(1);
                    last_error = None;
                }
                Err(error) => {
                    if last_error.as_ref() != Some(&error) {
                        tracing::warn!(
                            error,
                            "the gateway cannot follow the store, and keeps the routes that it has"
                        );
                    }
                    (after, last_error) = (None, Some(error));
                    self.stats.store_connected.set(0);
                    tokio::time::sleep(RETRY_DELAY).await;
                }
            }
        }
    }
}

/// Ends when the sender is gone and its last value is saved.
async fn save_changes(mut latest: watch::Receiver<Option<Snapshot>>, file: SnapshotFile) {
    while latest.changed().await.is_ok() {
        let Some(snapshot) = latest.borrow_and_update().clone() else { continue };
        let (began, target) = (Instant::now(), file.clone());
        if let Ok(Err(error)) = serving::spawn_blocking(move || snapshot.save(&target)).await {
            tracing::error!(path = %file.path.display(), %error, "cannot write the gateway's snapshot");
        }
        let mut closing = latest.clone();
        let closed = async { while closing.changed().await.is_ok() {} };
        tokio::time::timeout(SAVE_PAUSE.max(began.elapsed() * SAVE_TIME_DIVISOR), closed).await.ok();
    }
}
