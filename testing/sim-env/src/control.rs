//! What a test does to a simulation: it starts machines and processes, and injects faults.

use std::io::Write;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use crate::kernel::{self, MachineState, ProcessState, Simulation, with};
use crate::scheduler::Wait;

/// The address of the machine on which [`run`] calls its function.
pub const CONTROLLER_IP: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 100);
/// Packets to it are dropped. The name `silent-first.test` has this address, and then [`CONTROLLER_IP`].
pub(crate) const SILENT_IP: Ipv4Addr = Ipv4Addr::new(10, 255, 255, 1);

/// Ends each [`host_name`].
pub(crate) const MACHINE_DOMAIN: &str = ".machine.test";

/// Of each machine.
pub(crate) const MEMORY_BYTES: u64 = 8 << 30;
/// Of each process.
pub(crate) const OPEN_FILES_MAX: u64 = 65_536;

const MAIN_STACK_BYTES: usize = 8 << 20;
const PANICKED: i32 = 101;
const KILLED: i32 = 137;

/// A host with an address, clocks and a disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Machine(pub(crate) usize);

/// Threads, sockets and open files that end together.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Process(usize);

/// Runs `main`, and every thread that it starts, under simulation. Threads that remain when it returns never run again.
///
/// The calling thread must not have made a hash map or drawn a random number yet, because it keeps those seeds. Libraries have
/// statics too, so an exact replay needs a fresh process.
pub fn run<T>(seed: u64, main: impl FnOnce() -> T) -> T {
    crate::calls::stay_on_this_processor();
    crate::calls::replace_entropy_source();
    let _simulation = Simulation::start(seed, CONTROLLER_IP);
    main()
}

/// True time since the start.
pub fn now() -> Duration {
    with(|kernel| kernel.now)
}

/// A hash of every scheduling decision and every byte sent so far, with their times.
pub fn fingerprint() -> u64 {
    with(|kernel| kernel.fingerprint)
}

/// Runs `main`, and writes a [capture](crate::capture) of all that is sent meanwhile.
pub fn with_capture<T>(capture: impl Write + Send + 'static, main: impl FnOnce() -> T) -> T {
    with(|kernel| kernel.capture = Some(Box::new(capture)));
    let result = main();
    with(|kernel| kernel.capture = None);
    result
}

/// Ends the calling simulated process.
pub fn exit(code: i32) -> ! {
    with(|kernel| kernel.end_process(kernel.process(), code));
    loop {
        kernel::block(&[], None);
    }
}

/// Sets the delay of each packet between two machines, from the time, the sender and the receiver. `None` loses the packet, and
/// TCP retransmits it. The function must not block.
pub fn set_network(delay: impl FnMut(Duration, Ipv4Addr, Ipv4Addr) -> Option<Duration> + Send + 'static) {
    with(|kernel| kernel.net.links.delay = Some(Box::new(delay)));
}

/// Makes all packets from any of `from` to any of `to` share one link of this rate. `None` lifts the limit of the same two lists.
///
/// # Panics
/// If the rate is 0.
pub fn set_rate(from: &[Ipv4Addr], to: &[Ipv4Addr], bytes_per_second: Option<u64>) {
    assert_ne!(bytes_per_second, Some(0), "cut a link with `set_network`");
    with(|kernel| kernel.net.links.set_rate(from, to, bytes_per_second));
}

/// The bytes that one machine has sent to another, without lost packets.
pub fn bytes_sent(from: Ipv4Addr, to: Ipv4Addr) -> u64 {
    with(|kernel| kernel.net.links.sent.get(&(from, to)).copied().unwrap_or(0))
}

/// Leads the later connections of `from` to `address` to the machine `to`, as a changed name or load balancer does.
pub fn set_alias(from: Machine, address: Ipv4Addr, to: Machine) {
    let (from, to) = (from.ip(), to.ip());
    with(|kernel| kernel.net.aliases.insert((from, address), to));
}

/// Makes the link between two machines drop large packets, as a wrong MTU does. `None` mends it.
pub fn drop_large_packets(between: Option<(Machine, Machine)>) {
    let links = between.map(|(a, b)| [(a.ip(), b.ip()), (b.ip(), a.ip())]);
    with(|kernel| kernel.net.links.dropping_large = links.into_iter().flatten().collect());
}

/// A name that resolves to this address.
pub fn host_name(ip: Ipv4Addr) -> String {
    format!("{ip}{MACHINE_DOMAIN}")
}

/// While this is set, the lookup of a [`host_name`] fails after a long wait, except on the controller's machine.
pub fn set_name_server_silent(is_silent: bool) {
    with(|kernel| kernel.is_name_server_silent = is_silent);
}

/// Blocks each thread that opens or examines a path through a directory with this name, as a hard NFS mount does without its server. `None` mends it.
pub fn set_hung_share(directory: Option<&'static str>) {
    with(|kernel| kernel.disks.hung_share = directory);
}

/// Resets both ends of every connection between two machines.
pub fn reset_connections(a: Machine, b: Machine) {
    let (a, b) = (a.ip(), b.ip());
    with(|kernel| kernel.net.reset_between(a, b));
}

impl Machine {
    /// Adds a machine.
    pub fn new(ip: Ipv4Addr) -> Machine {
        with(|kernel| {
            kernel.machines.push(MachineState::new(ip));
            Machine(kernel.machines.len() - 1)
        })
    }

    /// The machine of the calling thread, if that is in a simulation.
    pub fn current() -> Option<Machine> {
        kernel::is_simulated().then(|| Machine(with(|kernel| kernel.machine())))
    }

    /// Its address.
    pub fn ip(self) -> Ipv4Addr {
        with(|kernel| kernel.machines[self.0].ip)
    }

    /// Starts a process, which ends when `main` returns its exit code. This turns the power back on.
    pub fn spawn(self, main: impl FnOnce() -> i32 + Send + 'static) -> Process {
        let process = with(|kernel| {
            kernel.net.links.powered_off.remove(&kernel.machines[self.0].ip);
            kernel.processes.push(ProcessState { machine: self.0, ..ProcessState::default() });
            Process(kernel.processes.len() - 1)
        });
        let start = move || {
            with(|kernel| kernel.move_to(process.0));
            // It may have been killed or paused before its first turn.
            kernel::block(&[], process.exit_code().is_none().then_some(Duration::ZERO));
            exit(catch_unwind(AssertUnwindSafe(main)).unwrap_or(PANICKED))
        };
        let thread = std::thread::Builder::new().name("main".to_owned()).stack_size(MAIN_STACK_BYTES);
        thread.spawn(start).expect("the host can start another thread");
        process
    }

    /// Makes its firewall drop attempts to connect to a TCP port, or pass them again.
    pub fn set_port_blocked(self, port: u16, is_blocked: bool) {
        let address = SocketAddrV4::new(self.ip(), port);
        with(|kernel| match is_blocked {
            true => kernel.net.blocked_ports.insert(address),
            false => kernel.net.blocked_ports.remove(&address),
        });
    }

    /// Tells its processes that this share of its memory is resident in each. Allocations still succeed.
    pub fn set_resident_percent(self, percent: u64) {
        with(|kernel| kernel.machines[self.0].resident_bytes = Some(MEMORY_BYTES / 100 * percent));
    }

    /// Tells its processes that each has this share of its limit of files open. They can still open more.
    pub fn set_open_files_percent(self, percent: u64) {
        with(|kernel| kernel.machines[self.0].open_files = Some(OPEN_FILES_MAX * percent / 100));
    }

    /// From now on its clocks gain this many parts per million.
    pub fn set_clock_drift(self, ppm: i64) {
        with(|kernel| kernel.machines[self.0].clock.set_drift(kernel.now, ppm));
    }

    /// Leaves the next `length` out of its monotonic clock and its timeouts, as Linux does with a suspension. The caller keeps its
    /// processes paused for at least as long.
    pub fn suspend_timers(self, length: Duration) {
        with(|kernel| {
            kernel.machines[self.0].clock.note_suspension(length);
            for process in 0..kernel.processes.len() {
                if kernel.processes[process].machine == self.0 {
                    kernel.scheduler.postpone(process, length);
                }
            }
        });
    }

    /// Steps its wall clock.
    pub fn shift_wall_clock(self, nanos: i64) {
        with(|kernel| kernel.machines[self.0].clock.shift_wall(nanos));
    }

    /// Ends its processes without closing their connections. The disk may lose whatever was not synced.
    pub fn lose_power(self) {
        with(|kernel| {
            kernel.net.lose_power(kernel.machines[self.0].ip);
            for process in 0..kernel.processes.len() {
                if kernel.processes[process].machine == self.0 {
                    kernel.end_process(process, KILLED);
                }
            }
            kernel.disks.lose_power(self.0, &mut kernel.rng);
        });
    }
}

impl Process {
    /// As `SIGKILL`: no destructor runs.
    pub fn kill(self) {
        with(|kernel| kernel.end_process(self.0, KILLED));
    }

    /// As `SIGSTOP`.
    pub fn pause(self) {
        with(|kernel| kernel.scheduler.pause(self.0));
    }

    /// As `SIGCONT`.
    pub fn resume(self) {
        with(|kernel| kernel.scheduler.resume(self.0));
    }

    /// `None` while it runs; 101 after a panic of its main thread, and 137 if it was killed.
    pub fn exit_code(self) -> Option<i32> {
        with(|kernel| kernel.processes[self.0].exit_code)
    }

    /// Waits for its exit code.
    pub fn wait(self) -> i32 {
        loop {
            if let Some(code) = self.exit_code() {
                return code;
            }
            kernel::block(&[Wait::ProcessExit(self.0)], None);
        }
    }

    /// What it has written to standard output since the last call.
    pub fn take_stdout(self) -> Vec<u8> {
        with(|kernel| std::mem::take(&mut kernel.processes[self.0].stdout))
    }

    /// What it has written to standard error since the last call.
    pub fn take_stderr(self) -> Vec<u8> {
        with(|kernel| std::mem::take(&mut kernel.processes[self.0].stderr))
    }
}
