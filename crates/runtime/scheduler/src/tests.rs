use std::collections::HashSet;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Sender, channel};
use std::time::Instant;

use types::sync::lock;

use super::*;

const WAIT_MAX: Duration = Duration::from_secs(30);

struct Job<F>(Mutex<F>);

impl<F: FnMut() -> bool + Send> Task for Job<F> {
    fn run(&self) -> bool {
        lock(&self.0)()
    }
}

fn job(work: impl FnMut() -> bool + Send + 'static) -> Arc<dyn Task> {
    Arc::new(Job(Mutex::new(work)))
}

/// A pool of one busy thread, whose tasks never count as stalled.
fn patient_pool() -> Arc<Pool> {
    Pool::new(
        Limits { name: "test", busy_max: 1, at_disk_max: 8, threads_max: 8, stall: WAIT_MAX },
        &Timers::start().unwrap(),
    )
}

#[sim_test::test]
fn one_thread_serves_many_quick_tasks_in_turn() {
    let (pool, (report, reports)) = (patient_pool(), channel());
    round(|| {
        for task in 0..1_000 {
            let (report, mut runs) = (report.clone(), 0);
            let work = move || {
                report.send((task, std::thread::current().id())).unwrap();
                runs += 1;
                runs < 2
            };
            pool.submit(job(work), false);
        }
        assert!(reports.try_recv().is_err(), "no thread is woken within a round");
    });
    let (tasks, threads): (Vec<_>, HashSet<_>) = reports.iter().take(2_000).unzip();
    assert!(tasks.into_iter().eq((0..1_000).chain(0..1_000)));
    assert_eq!(threads.len(), 1);
}

#[sim_test::test]
fn stalled_and_panicking_tasks_hold_up_no_other() {
    let scheduler = Scheduler::start(16).unwrap();
    let mut releases = Vec::new();
    for class in [Class::Apply, Class::Disk].repeat(20) {
        let (release, released) = channel::<()>();
        releases.push(release);
        scheduler.submit(class, job(move || released.recv().is_ok()));
    }
    scheduler.submit(Class::Apply, job(|| panic!("planted")));
    let (report, done) = channel();
    scheduler.submit(Class::Apply, job(move || report.send(()).is_err()));
    done.recv_timeout(WAIT_MAX).unwrap();
}

#[sim_test::test]
fn work_that_follows_a_sync_stays_on_its_thread() {
    let (pool, (report, threads)) = (patient_pool(), channel());
    let own = pool.clone();
    let sync = move || {
        report.send(std::thread::current().id()).unwrap();
        let report = report.clone();
        own.submit(job(move || report.send(std::thread::current().id()).is_err()), false);
        false
    };
    pool.submit(job(sync), true);
    assert_eq!(threads.recv().unwrap(), threads.recv().unwrap());
}

#[sim_test::test]
fn a_sync_does_not_wait_for_a_task_that_computes() {
    let (pool, (report, reports), (done, finished)) = (patient_pool(), channel(), channel());
    let own = pool.clone();
    let apply = move || {
        let report = report.clone();
        own.submit(job(move || report.send(()).is_err()), true);
        done.send(reports.recv_timeout(WAIT_MAX / 2)).is_err()
    };
    pool.submit(job(apply), false);
    assert_eq!(finished.recv(), Ok(Ok(())));
}

struct Bell(u32, Sender<u32>);

impl Alarm for Bell {
    fn ring(self: Arc<Self>) {
        self.1.send(self.0).unwrap();
    }
}

#[sim_test::test]
fn a_timer_rings_once_at_the_time_that_was_set_last() {
    let (scheduler, (report, rung)) = (Scheduler::start(16).unwrap(), channel());
    let bells: [Arc<dyn Alarm>; 3] = [0, 1, 2].map(|number| Arc::new(Bell(number, report.clone())) as _);
    let [moved_up, moved_back, dropped] = bells.each_ref().map(|bell| scheduler.timer(Arc::downgrade(bell)));
    let far = Instant::now() + WAIT_MAX * 2;
    for timer in [&moved_up, &moved_back, &dropped] {
        timer.set(far);
    }
    drop(dropped);
    moved_back.set(far + WAIT_MAX);
    let at = Instant::now() + Duration::from_millis(5);
    moved_up.set(at);
    assert_eq!(rung.recv_timeout(WAIT_MAX), Ok(0));
    assert!(Instant::now() >= at);
    moved_back.set(at);
    assert_eq!(rung.recv_timeout(WAIT_MAX), Ok(1));
    assert!(rung.try_recv().is_err());
}

#[sim_test::test]
fn distant_deadlines_share_ticks_and_none_is_early() {
    let (timers, now) = (Timers::start().unwrap(), Instant::now());
    let near = now + Duration::from_millis(5);
    assert_eq!(timers.aligned(near, now), near);
    let heartbeats = (0..1_000).map(|group| now + Duration::from_micros(100_000 + group * 100));
    let ticks: HashSet<_> = heartbeats.clone().map(|at| timers.aligned(at, now)).collect();
    assert!(ticks.len() <= 14, "{}", ticks.len());
    assert!(heartbeats.into_iter().all(|at| timers.aligned(at, now) >= at));
}

impl Flush for AtomicUsize {
    fn flush(self: Arc<Self>) {
        self.fetch_add(1, Ordering::Relaxed);
    }
}

#[sim_test::test]
fn a_round_flushes_each_target_once_at_its_end() {
    let flushes = Arc::new(AtomicUsize::new(0));
    round(|| {
        flush_after_round(&flushes);
        round(|| flush_after_round(&flushes));
        assert_eq!(flushes.load(Ordering::Relaxed), 0);
    });
    assert_eq!(flushes.load(Ordering::Relaxed), 1);
    flush_after_round(&flushes);
    assert_eq!(flushes.load(Ordering::Relaxed), 2);
}

#[sim_test::test]
fn a_flush_outside_the_round_is_immediate_and_leaves_the_round_as_it_was() {
    let flushes = Arc::new(AtomicUsize::new(0));
    let flush_three_times = || {
        flush_after_round(&flushes);
        outside_round(|| flush_after_round(&flushes));
        flush_after_round(&flushes);
        flushes.swap(0, Ordering::Relaxed)
    };
    assert_eq!(flush_three_times(), 3);
    assert_eq!(round(flush_three_times), 1);
    assert_eq!(flushes.load(Ordering::Relaxed), 1);
}
