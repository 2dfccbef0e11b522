//! Consecutive seeds, on all cores.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc;
use std::time::{Duration, Instant};

use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};

use crate::args::Args;
use crate::child::{Job, Report};

/// Runs up to `count` seeds from `first` on. None is begun once `--minutes` have passed, or after a failure unless `--keep-going`.
pub fn sweep(
    args: &Args,
    first: &Job,
    count: u64,
    run: &(dyn Fn(&Job) -> anyhow::Result<Report> + Sync),
) -> anyhow::Result<Vec<Report>> {
    let deadline = args.minutes.map(|minutes| Instant::now() + Duration::from_secs(60 * minutes));
    let (started, is_over) = (AtomicU64::new(0), AtomicBool::new(false));
    let next = || {
        let number = started.fetch_add(1, Ordering::Relaxed);
        let seed = first.seed.wrapping_add(number);
        let has_time = deadline.is_none_or(|deadline| Instant::now() < deadline);
        (number < count && has_time && !is_over.load(Ordering::Relaxed))
            .then(|| Job { seed, ..first.clone() })
    };
    let work = |results: mpsc::Sender<_>| {
        while let Some(job) = next() {
            let result = run(&job);
            let goes_on = result.as_ref().is_ok_and(|report| args.keep_going || report.failure.is_none());
            if results.send(result).is_err() || !goes_on {
                is_over.store(true, Ordering::Relaxed);
            }
        }
    };
    let jobs = args.jobs.map_or_else(std::thread::available_parallelism, Ok)?.get();
    std::thread::scope(|scope| {
        let (sender, results) = mpsc::channel();
        for (worker, sender) in std::iter::repeat_n(sender, jobs).enumerate() {
            scope.spawn(move || {
                if jobs > 1 && count > 1 {
                    // It only costs speed if this fails.
                    pin(worker).ok();
                }
                work(sender);
            });
        }
        results.into_iter().collect()
    })
}

/// A simulation stays on the CPU on which it starts, so each worker gives its children another one.
fn pin(worker: usize) -> rustix::io::Result<()> {
    let (allowed, mut chosen) = (sched_getaffinity(None)?, CpuSet::new());
    chosen.set((0..CpuSet::MAX_CPU).filter(|cpu| allowed.is_set(*cpu)).cycle().nth(worker).unwrap_or(0));
    sched_setaffinity(None, &chosen)
}
