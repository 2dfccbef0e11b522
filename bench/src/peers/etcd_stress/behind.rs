//! Watchers that are behind: a thousand clients watch everything from long ago, and read more slowly than it is written.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use tokio::task::JoinSet;

use super::stalled::{TURNS, WATCHERS, Watch, open, open_files, until_gone};
use super::{Figure, Kind, PUTS_PER_SECOND, Stage, memory};
use crate::turns::median;

/// A client reads one event while so many are written.
const SLOWER: u32 = 10;

/// What puts took before the watchers came, right after that, and later.
struct Turn {
    idle_us: f64,
    come_us: f64,
    later_us: f64,
    /// By how much the server's memory grew, bytes.
    grown: f64,
    /// What all of them read together: a server must not look good by starving them.
    events_per_second: f64,
}

pub fn measure(stage: &mut Stage) -> anyhow::Result<Vec<Figure>> {
    stage.client().fill()?;
    let watchers = stage.scaled(WATCHERS);
    let turns = (0..TURNS).map(|_| turn(stage, watchers)).collect::<anyhow::Result<Vec<Turn>>>()?;
    let middle = |figure: fn(&Turn) -> f64| median(turns.iter().map(figure));
    Ok(vec![
        // Later turns reuse the memory of the first.
        (Kind::Memory, "watcher that reads history slowly", turns[0].grown / watchers as f64),
        (Kind::Slowdown, "put as 1,000 slow watchers of history begin", middle(|it| it.come_us / it.idle_us)),
        (Kind::Slowdown, "put beside 1,000 slow watchers of history", middle(|it| it.later_us / it.idle_us)),
        (Kind::Throughput, "events for 1,000 slow watchers of history", middle(|it| it.events_per_second)),
    ])
}

fn turn(stage: &Stage, watchers: u64) -> anyhow::Result<Turn> {
    let pid = stage.first_pid()?;
    let idle_us = stage.background_p99_us()?;
    let (before, files) = (memory::bytes(pid)?, open_files(pid)?);
    let (began, events) = (Instant::now(), Arc::new(AtomicU64::new(0)));
    let each = Duration::from_secs(SLOWER.into()) / PUTS_PER_SECOND;
    let mut readers = JoinSet::new();
    stage.runtime.block_on(async {
        for number in 1..=watchers {
            // Each from a revision of its own, and at times of its own.
            let watch = open(stage.endpoint(0), number.try_into()?).await?;
            let first = each.mul_f64(number as f64 / watchers as f64);
            readers.spawn(read_slowly(watch, [first, each], events.clone()));
        }
        anyhow::Ok(())
    })?;
    let come_us = stage.background_p99_us()?;
    let later_us = stage.background_p99_us()?;
    let grown = memory::bytes(pid)? - before;
    let events_per_second = events.load(Ordering::Relaxed) as f64 / began.elapsed().as_secs_f64();
    readers.try_join_next().transpose()?.transpose()?;
    stage.runtime.block_on(readers.shutdown());
    until_gone(stage, pid, files)?;
    Ok(Turn { idle_us, come_us, later_us, grown, events_per_second })
}

/// Takes so long for each event of the first response, and of every other one. Ends with an error only.
async fn read_slowly(
    mut watch: Watch,
    [mut each, later]: [Duration; 2],
    events: Arc<AtomicU64>,
) -> anyhow::Result<()> {
    loop {
        let answer = watch.answers.message().await?.context("a stream has ended")?;
        ensure!(!answer.canceled, "a watch has ended: {}", answer.cancel_reason);
        let count = u32::try_from(answer.events.len())?;
        drop(answer);
        events.fetch_add(count.into(), Ordering::Relaxed);
        tokio::time::sleep(std::mem::replace(&mut each, later) * count).await;
    }
}
