//! The state of a simulation, and the hand-over from one thread to the next.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::io::Write;
use std::net::Ipv4Addr;
use std::sync::{Condvar, Mutex};
use std::time::Duration;

use types::Rng;
use types::sync::{IgnorePoison, lock};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::capture;
use crate::clock::Clock;
use crate::disk::Disks;
use crate::net::Net;
use crate::scheduler::{Scheduler, Wait};

/// Each turn takes this long, so that a thread which polls cannot stop time.
const TURN: Duration = Duration::from_micros(1);

/// How often a thread is preempted after it has woken another. A seed picks one rate.
const PREEMPTION_PPM: [u32; 3] = [1_000, 30_000, 200_000];

thread_local! {
    /// `None` outside a simulation, and while the kernel itself runs.
    static CURRENT: Cell<Option<&'static Thread>> = const { Cell::new(None) };
}

/// A real thread, which sleeps unless it has the turn.
pub(crate) struct Thread {
    pub(crate) id: usize,
    kernel: &'static Mutex<Kernel>,
    has_turn: Mutex<bool>,
    turn_given: Condvar,
}

pub(crate) struct MachineState {
    pub(crate) ip: Ipv4Addr,
    pub(crate) clock: Clock,
    /// What each of its processes finds in `/proc`. Without a value, that file does not exist.
    pub(crate) resident_bytes: Option<u64>,
    pub(crate) open_files: Option<u64>,
}

impl MachineState {
    pub(crate) fn new(ip: Ipv4Addr) -> MachineState {
        MachineState { ip, clock: Clock::default(), resident_bytes: None, open_files: None }
    }
}

#[derive(Default)]
pub(crate) struct ProcessState {
    pub(crate) machine: usize,
    pub(crate) exit_code: Option<i32>,
    pub(crate) stdout: Vec<u8>,
    pub(crate) stderr: Vec<u8>,
}

pub(crate) struct Kernel {
    pub(crate) now: Duration,
    pub(crate) rng: Rng,
    pub(crate) scheduler: Scheduler,
    pub(crate) net: Net,
    pub(crate) disks: Disks,
    pub(crate) machines: Vec<MachineState>,
    pub(crate) processes: Vec<ProcessState>,
    /// The threads that have not returned, by their `pthread_t`.
    pub(crate) pthreads: BTreeMap<libc::pthread_t, usize>,
    pub(crate) is_name_server_silent: bool,
    pub(crate) fingerprint: u64,
    pub(crate) capture: Option<Box<dyn Write + Send>>,
    /// Each thread has its own random bytes, so that one more request changes nothing for the others.
    threads: Vec<(&'static Thread, Rng)>,
    running: usize,
    /// A thread frees its stack and its cache after its last turn. The next one waits for that, so that addresses repeat too.
    await_exit: Option<Box<dyn FnOnce() + Send>>,
    preemption_ppm: u32,
}

impl Kernel {
    /// The process of the calling thread.
    pub(crate) fn process(&self) -> usize {
        self.scheduler.process_of(self.running)
    }

    /// The machine of the calling thread.
    pub(crate) fn machine(&self) -> usize {
        self.processes[self.process()].machine
    }

    pub(crate) fn clock(&self) -> &Clock {
        &self.machines[self.machine()].clock
    }

    pub(crate) fn ip(&self) -> Ipv4Addr {
        self.machines[self.machine()].ip
    }

    /// The true time at which the caller's clock has advanced by `timeout`.
    pub(crate) fn deadline(&self, timeout: Duration) -> Duration {
        self.now + self.clock().true_duration(timeout)
    }

    pub(crate) fn fill_random(&mut self, bytes: &mut [u8]) {
        bytes.fill_with(|| self.threads[self.running].1.next_u64() as u8);
    }

    /// Adds what the caller has sent to the fingerprint and to the capture.
    pub(crate) fn record_sent(&mut self, bytes: &[u8]) {
        self.record(bytes);
        let ip = self.ip();
        if let Some(capture) = &mut self.capture {
            capture::write(capture, self.now, ip, bytes).expect("the capture can be written");
        }
    }

    /// Adds to the fingerprint.
    fn record(&mut self, bytes: &[u8]) {
        self.fingerprint = xxh3_64_with_seed(bytes, self.fingerprint ^ self.now.as_nanos() as u64);
    }

    /// Adds a thread to the caller's process. It is not ready yet.
    pub(crate) fn add_thread(&mut self) -> &'static Thread {
        self.add_thread_to(self.threads[0].0.kernel, self.process())
    }

    /// Makes the calling thread the first of another process.
    pub(crate) fn move_to(&mut self, process: usize) {
        self.scheduler.move_to(self.running, process);
        sim_hooks::simulated::enter_process(process);
    }

    pub(crate) fn end_process(&mut self, process: usize, code: i32) {
        if self.processes[process].exit_code.is_none() {
            self.processes[process].exit_code = Some(code);
            self.scheduler.end_process(process);
            self.net.end_process(process);
            self.disks.end_process(process);
        }
    }

    fn add_thread_to(&mut self, kernel: &'static Mutex<Kernel>, process: usize) -> &'static Thread {
        let id = self.scheduler.add(process);
        let thread = Thread { id, kernel, has_turn: Mutex::new(false), turn_given: Condvar::new() };
        self.threads.push((Box::leak(Box::new(thread)), Rng::new(self.rng.next_u64())));
        self.threads[id].0
    }

    /// Advances time until a thread can run.
    fn next_thread(&mut self) -> &'static Thread {
        self.now += TURN;
        loop {
            self.net.advance(self.now);
            for object in self.net.changed.drain(..) {
                self.scheduler.wake(Wait::Object(object), usize::MAX);
            }
            if let Some(thread) = self.scheduler.pick(self.now, &mut self.rng) {
                self.running = thread;
                self.record(&thread.to_le_bytes());
                return self.threads[thread].0;
            }
            let events = self.scheduler.next_deadline().into_iter().chain(self.net.next_event());
            self.now = events.min().expect("deadlock: every simulated thread waits without a timeout");
        }
    }
}

impl Thread {
    /// Called by a new thread. Returns when it has its first turn.
    pub(crate) fn enter(&'static self) {
        self.await_turn();
        sim_hooks::simulated::enter_process(lock(self.kernel).process());
        CURRENT.set(Some(self));
    }

    fn await_turn(&self) {
        let waited = self.turn_given.wait_while(lock(&self.has_turn), |has_turn| !*has_turn);
        *waited.ignore_poison() = false;
        if let Some(await_exit) = lock(self.kernel).await_exit.take() {
            await_exit();
        }
    }

    fn give_turn(&self) {
        *lock(&self.has_turn) = true;
        self.turn_given.notify_one();
    }
}

/// While this exists, the thread that made it is the first thread of a simulation.
pub(crate) struct Simulation(());

impl Simulation {
    pub(crate) fn start(seed: u64, ip: Ipv4Addr) -> Simulation {
        let mut rng = Rng::new(seed);
        let kernel = &*Box::leak(Box::new(Mutex::new(Kernel {
            now: Duration::ZERO,
            preemption_ppm: PREEMPTION_PPM[rng.below(PREEMPTION_PPM.len() as u64) as usize],
            rng,
            scheduler: Scheduler::default(),
            net: Net::default(),
            disks: Disks::default(),
            machines: vec![MachineState::new(ip)],
            processes: vec![ProcessState::default()],
            pthreads: BTreeMap::new(),
            is_name_server_silent: false,
            fingerprint: 0,
            capture: None,
            threads: Vec::new(),
            running: 0,
            await_exit: None,
        })));
        let thread = lock(kernel).add_thread_to(kernel, 0);
        CURRENT.set(Some(thread));
        Simulation(())
    }
}

impl Drop for Simulation {
    fn drop(&mut self) {
        CURRENT.set(None);
    }
}

/// Whether the calling thread's calls are simulated now.
pub(crate) fn is_simulated() -> bool {
    CURRENT.get().is_some()
}

/// Runs `f` on the kernel. It must not block, and its own calls of the C library are real.
pub(crate) fn with<T>(f: impl FnOnce(&mut Kernel) -> T) -> T {
    let thread = leave();
    let result = f(&mut lock(thread.kernel));
    CURRENT.set(Some(thread));
    result
}

/// Blocks until one of `waits` happens. Returns `false` if `deadline`, in true time, came first.
pub(crate) fn block(waits: &[Wait], deadline: Option<Duration>) -> bool {
    let thread = leave();
    let mut kernel = lock(thread.kernel);
    kernel.scheduler.block(thread.id, waits, deadline);
    let next = kernel.next_thread();
    drop(kernel);
    if next.id != thread.id {
        next.give_turn();
        thread.await_turn();
    }
    let has_timed_out = lock(thread.kernel).scheduler.has_timed_out(thread.id);
    CURRENT.set(Some(thread));
    !has_timed_out
}

/// Sometimes lets other threads run first.
pub(crate) fn maybe_preempt() {
    if with(|kernel| kernel.rng.chance_ppm(kernel.preemption_ppm)) {
        block(&[], Some(Duration::ZERO));
    }
}

/// Ends the calling thread's part in the simulation.
pub(crate) fn exit_thread(pthread: libc::pthread_t, await_exit: Box<dyn FnOnce() + Send>) {
    let thread = leave();
    let mut kernel = lock(thread.kernel);
    kernel.await_exit = Some(await_exit);
    kernel.pthreads.remove(&pthread);
    kernel.scheduler.wake(Wait::ThreadExit(thread.id), usize::MAX);
    let next = kernel.next_thread();
    drop(kernel);
    next.give_turn();
}

fn leave() -> &'static Thread {
    CURRENT.take().expect("this thread is in a simulation")
}
