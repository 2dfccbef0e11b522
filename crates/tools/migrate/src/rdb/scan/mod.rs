//! Copies a source that refuses replication, with the commands of an ordinary client.
//!
//! ```text
//!   subscribe ──▶ full pass ──▶ copy the keys that notifications name ──▶ cut-over: a full pass while no client writes
//!                     ▲────── a broken connection, a flush, or too many names ──┘
//! ```
//!
//! Invariants:
//! - NotificationsAreHints: they only keep the copy close. Losing one changes no result, since the cut-over compares every key.
//! - OneBatch: a batch of keys is read and written before the next is read. So an old value never overwrites a newer one, and memory
//!   does not grow with the data.

mod activity;
mod cut_over;
mod likeness;
mod meter;
mod notifications;
mod pass;
mod reader;
mod writer;

pub(super) use cut_over::CutOver;
pub(super) use reader::refusal;

use std::time::{Duration, Instant};

use futures_util::future::try_join_all;
use redis_machine::DbKey;
use report::output;
use tokio::sync::watch;

use super::connection::unsupported;
use super::feed::{Room, Stop};
use super::follow::LAG_INTERVAL;
use super::lineage::all_continue;
use super::primary::Primary;
use super::{Target, warn_of_incomplete_import};
use activity::Activity;
use notifications::Notifications;
use pass::{Mode, Tally};
use reader::Reader;
use writer::Writer;

/// Between two rounds of copying changed keys. A key that is written all the time is read once in each.
const ROUND_PAUSE: Duration = Duration::from_millis(200);

/// A source and its copy, on one set of connections.
pub(super) struct Scanner<'a> {
    target: &'a Target,
    writer: Writer<'a>,
    /// One for each primary.
    readers: Vec<Reader>,
    notifications: Notifications,
    /// Of each primary, from when the last [`copy`](Scanner::copy) began.
    before_copy: Vec<Activity>,
}

pub(super) fn announce(why: &str) {
    eprintln!("reading the source with SCAN and DUMP, since {why}");
}

/// Copies every key into an empty keyspace, which is left read-only.
pub(super) async fn copy_once(target: &Target, primaries: Vec<Primary>) -> Result<(), Stop> {
    let mut scanner = Scanner::open(target, primaries).await?;
    scanner.take_over(false).await?;
    scanner.copy().await.inspect_err(warn_of_incomplete_import)?;
    scanner.check_primaries().await.inspect_err(warn_of_incomplete_import)?;
    let before = std::mem::take(&mut scanner.before_copy);
    let doubt = match scanner.writes_since(&before).await.inspect_err(warn_of_incomplete_import)? {
        Some(writes) => writes,
        None if before.iter().all(Activity::is_known) => return Ok(()),
        None => "the source does not show whether clients wrote meanwhile".to_owned(),
    };
    output::warning(format_args!(
        "the keys were read at different moments, and only --follow makes an exact copy: {doubt}"
    ));
    Ok(())
}

impl<'a> Scanner<'a> {
    /// Connects to both sides, and changes nothing.
    pub(super) async fn open(target: &'a Target, primaries: Vec<Primary>) -> Result<Scanner<'a>, Stop> {
        let readers = try_join_all(primaries.into_iter().map(Reader::open)).await?;
        let writer = Writer::open(target).await?;
        Ok(Scanner {
            target,
            writer,
            readers,
            notifications: Notifications::default(),
            before_copy: Vec::new(),
        })
    }

    /// Makes the keyspace follow. Unless `may_erase`, fails if the source may have lost writes that the copy has.
    pub(super) async fn take_over(&mut self, may_erase: bool) -> Result<(), Stop> {
        let lineages = Vec::from_iter(self.readers.iter().map(|reader| reader.lineage.clone()));
        if !may_erase && !all_continue(&lineages, self.writer.lineages()) {
            let libraries = self.check_source_has_the_copy().await?;
            // An unfinished copy lacks keys that nobody has deleted, and cannot be promoted.
            if self.writer.has_copied() {
                self.check_copy_has_the_source(&libraries).await?;
            }
        }
        Ok(self.writer.take_over(lineages).await?)
    }

    /// It must precede the copy, so that no write falls between the two.
    pub(super) async fn subscribe(&mut self) -> Result<(), Stop> {
        for (index, reader) in self.readers.iter().enumerate() {
            if reader.is_replica {
                return Err(unsupported(
                    "it is a replica, which may lag, and a scan can follow only a primary",
                )
                .into());
            }
            self.notifications.subscribe(index, &reader.primary).await?;
        }
        Ok(())
    }

    /// Brings every key up to date.
    pub(super) async fn copy(&mut self) -> Result<(), Stop> {
        let mode = if self.writer.is_new { Mode::Copy } else { Mode::Repair };
        self.before_copy = self.activities().await?;
        self.pass(mode).await?;
        Ok(self.writer.mark_copied().await?)
    }

    /// Copies changed keys until the signal, and reports each change of their number.
    pub(super) async fn follow(&mut self, is_draining: &watch::Receiver<bool>) -> Result<(), Stop> {
        let (mut room, mut shown_lag, mut report_at) = (Room::default(), None, Instant::now());
        while !*is_draining.borrow() {
            tokio::time::sleep(ROUND_PAUSE).await;
            let started = Instant::now();
            let lag = self.copy_changed(Mode::Copy).await?.read;
            // The source is left alone for as long as the round took.
            tokio::time::sleep(started.elapsed().min(LAG_INTERVAL)).await;
            let is_due = Instant::now() >= report_at;
            if self.notifications.take_overflow() || (is_due && self.was_flushed().await?) {
                eprintln!(
                    "the source was flushed, its databases were swapped, or too many keys have changed to track them"
                );
                self.copy().await?;
            } else if is_due {
                report_at = Instant::now() + LAG_INTERVAL;
                for reader in &mut self.readers {
                    reader.primary.check_slots(&mut reader.connection).await?;
                }
                room.report(self.target).await;
                if shown_lag.replace(lag) != Some(lag) {
                    eprintln!("lag {lag} keys");
                }
            }
        }
        Ok(())
    }

    /// No keyspace notification tells of a flush, and no notification at all of `SWAPDB`.
    async fn was_flushed(&mut self) -> Result<bool, Stop> {
        let activities = self.activities().await?;
        Ok(activities.iter().zip(&self.before_copy).any(|(now, before)| now.flushes() != before.flushes()))
    }

    /// A notification may not name the database, so each name is read in all that have had keys.
    async fn copy_changed(&mut self, mode: Mode) -> Result<Tally, Stop> {
        let mut tally = Tally::default();
        for (index, names) in self.notifications.take()? {
            self.readers[index].refresh().await?;
            for db in self.readers[index].databases.clone().into_keys() {
                let keys = Vec::from_iter(names.iter().map(|name| DbKey { db, key: name.clone() }));
                self.transfer(index, &keys, mode, &mut tally).await?;
            }
        }
        Ok(tally)
    }
}
