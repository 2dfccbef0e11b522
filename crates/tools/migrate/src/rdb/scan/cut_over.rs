//! The end of following by a scan: proves that the copy equals a source to which no client writes, and opens the keyspace.
//!
//! ```text
//!   read the counters ──▶ wait ──▶ check ──▶ compare and repair every key ──▶ count ──▶ check ──▶ open ──▶ fence ──▶ check
//! ```
//!
//! A *check* fails if the counters show a write. Where the source has none, a second comparison must find nothing to repair.
//! The *fence* is raised if the source allows it. A pause would not spare the writers their stop, since the comparison outlasts it.

use std::io;

use redis_machine::follow::Step;
use report::failure::Failure;
use report::output;

use super::Scanner;
use super::activity::Activity;
use super::pass::Mode;
use crate::QUIET_PERIOD;
use crate::rdb::cut_over::START_AGAIN_HINT;
use crate::rdb::feed::{Stop, check_room, send};
use crate::rdb::fence::Fencing;
use crate::rdb::lineage::Lineage;
use crate::rdb::primary::check_slots_stayed;
use crate::rdb::{listeners, writers};

/// A copy that is ready to be opened.
pub(in crate::rdb) struct CutOver<'a> {
    scanner: Scanner<'a>,
    /// Of each primary, from when its writers should have stopped.
    marks: Vec<Activity>,
    fencing: Fencing,
}

impl<'a> CutOver<'a> {
    /// The copy stays read-only, so the import can go on after a failure.
    pub(in crate::rdb) async fn prepare(
        mut scanner: Scanner<'a>,
        fencing: Fencing,
    ) -> Result<CutOver<'a>, Stop> {
        scanner.check_login().await?;
        let marks = scanner.activities().await?;
        tokio::time::sleep(QUIET_PERIOD).await;
        check_quiet(scanner.writes_since(&marks).await?)?;
        scanner.copy_changed(Mode::Copy).await?;
        eprintln!("comparing the copy with the source");
        let tally = scanner.pass(Mode::Prove).await?;
        let shortfalls = scanner.shortfalls(&tally).await?;
        if !marks.iter().all(Activity::is_known) {
            output::warning(
                "the source does not count its writes, so it is compared again; a write during that comparison shows only if it is notified",
            );
            tokio::time::sleep(QUIET_PERIOD).await;
            let changed =
                scanner.pass(Mode::Prove).await?.example.or(scanner.copy_changed(Mode::Prove).await?.example);
            check_quiet(changed.map(|what| format!("{what} has changed")))?;
        }
        scanner.notifications.close().await;
        scanner.check_primaries().await?;
        check_room(scanner.target).await?;
        check_quiet(scanner.writes_since(&marks).await?)?;
        scanner.report(shortfalls, true)?;
        let read = tally.read;
        match tally.differing {
            0 => eprintln!("compared {read} keys: none differs"),
            differing => eprintln!(
                "compared {read} keys, and copied {differing} changes that no notification had brought: none differs now"
            ),
        }
        Ok(CutOver { scanner, marks, fencing })
    }

    pub(in crate::rdb) async fn open(mut self) -> Result<(), Failure> {
        let failure = match send(self.scanner.target, Step::Finish).await {
            Err(failure) => format!("the keyspace may not have been opened: {}", failure.what()),
            Ok(()) => match self.leave_source().await {
                Ok(()) => return Ok(()),
                Err(error) => format!("the keyspace is open, but may lack writes of the source: {error}"),
            },
        };
        for reader in &self.scanner.readers {
            self.fencing.release(&reader.primary.server).await;
        }
        Err(Failure::new(failure).next(START_AGAIN_HINT))
    }

    async fn leave_source(&mut self) -> io::Result<()> {
        let quiet_ms = self.marks[0].read_at.elapsed().as_millis();
        let connections = self.scanner.readers.iter_mut().map(|reader| &mut reader.connection);
        let fence = self.fencing.raise(connections.collect()).await?;
        if let Some(writes) = self.scanner.writes_since(&self.marks).await? {
            return Err(io::Error::other(writes));
        }
        eprintln!("the source showed no write for {quiet_ms} ms; {fence}");
        let is_fenced = self.fencing.allows_fence();
        for reader in &mut self.scanner.readers {
            listeners::end_waits(&mut reader.connection, &reader.primary.server.0, is_fenced)
                .await
                .iter()
                .for_each(output::warning);
        }
        Ok(())
    }
}

impl Scanner<'_> {
    pub(super) async fn activities(&mut self) -> io::Result<Vec<Activity>> {
        let mut activities = Vec::new();
        for reader in &mut self.readers {
            activities.push(Activity::of(&reader.connection.info_of("all").await?));
            reader.refresh().await?;
        }
        Ok(activities)
    }

    /// What clients have written, and who they are.
    pub(super) async fn writes_since(&mut self, marks: &[Activity]) -> io::Result<Option<String>> {
        let activities = self.activities().await?;
        for ((now, mark), reader) in activities.iter().zip(marks).zip(&mut self.readers) {
            if let Some(writes) = now.writes_since(mark) {
                let suspects = writers::find_suspects(&mut reader.connection, mark.read_at).await;
                return Ok(Some(format!("{} took {writes}; {suspects}", reader.primary.server.0)));
            }
        }
        Ok(None)
    }

    /// Fails if clients may be writing to a server that was not read.
    pub(super) async fn check_primaries(&mut self) -> io::Result<()> {
        for reader in &mut self.readers {
            if let Some(status) = reader.refresh().await?.status() {
                reader.primary.check_not_replaced(&status).await?;
            }
            // A hosted service fails over by giving the name to another server.
            let named = Lineage::of_server(&reader.primary.connect().await?.info().await?);
            if !named.is_same_process(&reader.lineage) {
                return Err(io::Error::other("its address now leads to another server"));
            }
        }
        check_slots_stayed(&Vec::from_iter(self.readers.iter().map(|reader| reader.primary.clone()))).await
    }
}

fn check_quiet(writes: Option<String>) -> Result<(), Failure> {
    let Some(writes) = writes else { return Ok(()) };
    Err(Failure::new(format_args!(
        "clients still write to the source, so the copy stays read-only: {writes}"
    ))
    .next("stop them, and run the import again; it keeps what it has copied"))
}
