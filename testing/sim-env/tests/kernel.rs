//! Threads, clocks and sockets behave as on Linux, and repeat exactly.

#![cfg(test)]
#![cfg(all(target_os = "linux", target_env = "gnu"))]

use std::collections::HashSet;
use std::io::{ErrorKind, Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream, UdpSocket};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc;
use std::thread::{sleep, spawn};
use std::time::{Duration, Instant, SystemTime};

use sim_env::{Machine, Process};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

const SERVER: (Ipv4Addr, u16) = (Ipv4Addr::new(10, 0, 0, 1), 7);
const SECOND: Duration = Duration::from_secs(1);

fn simulate<T: Send + 'static>(seed: u64, main: fn() -> T) -> T {
    spawn(move || sim_env::run(seed, main)).join().unwrap()
}

fn echo(machine: Machine) -> Process {
    let process = machine.spawn(|| {
        for mut stream in TcpListener::bind(SERVER).unwrap().incoming().flatten() {
            let mut buffer = [0; 4096];
            while let Ok(count @ 1..) = stream.read(&mut buffer) {
                stream.write_all(&buffer[..count]).unwrap();
            }
        }
        0
    });
    sleep(SECOND);
    process
}

fn read(mut stream: &TcpStream) -> Result<usize, ErrorKind> {
    stream.set_read_timeout(Some(5 * SECOND)).unwrap();
    stream.read(&mut [0; 16]).map_err(|error| error.kind())
}

fn a_seed_decides_scheduling_randomness_and_hash_order() {
    let run = || {
        let (sender, receiver) = mpsc::sync_channel(1);
        for (thread, sender) in vec![sender; 8].into_iter().enumerate() {
            spawn(move || (0..20).for_each(|_| sender.send(thread).unwrap()));
        }
        let (order, set) = (Vec::from_iter(receiver), (0..50).collect::<HashSet<u8>>());
        (order, Vec::from_iter(set), rand::random::<u64>(), sim_env::fingerprint(), SystemTime::now())
    };
    let (first, other) = (simulate(1, run), simulate(2, run));
    assert_eq!(first, simulate(1, run));
    assert!(first.0 != other.0 && first.1 != other.1 && first.2 != other.2 && first.3 != other.3);
}

fn each_machine_has_its_own_clocks() {
    let (machine, wall) = (Machine::new(SERVER.0), SystemTime::now());
    machine.set_clock_drift(250_000);
    machine.shift_wall_clock(-7_000_000_000);
    let process = machine.spawn(move || {
        let start = Instant::now();
        std::thread::park_timeout(1000 * SECOND);
        assert_eq!((start.elapsed().as_secs(), wall.elapsed().unwrap().as_secs()), (1000, 993));
        3
    });
    assert_eq!((process.wait(), sim_env::now().as_secs()), (3, 800));
}

fn each_process_has_its_own_statics_and_output() {
    sim_hooks::process_local! { static COUNT: AtomicU64 = AtomicU64::new(0); }
    let machine = Machine::new(SERVER.0);
    for _ in 0..2 {
        let process = machine.spawn(|| {
            spawn(|| COUNT.fetch_add(1, Ordering::Relaxed)).join().unwrap();
            std::io::stdout().write_all(format!("{}\n", COUNT.load(Ordering::Relaxed)).as_bytes()).unwrap();
            0
        });
        assert_eq!((process.wait(), process.take_stdout()), (0, b"1\n".to_vec()));
    }
}

fn a_paused_process_is_silent_and_a_killed_one_closes_its_sockets() {
    let process = echo(Machine::new(SERVER.0));
    process.pause();
    let mut stream = TcpStream::connect(SERVER).unwrap();
    stream.write_all(b"abc").unwrap();
    assert_eq!(read(&stream), Err(ErrorKind::WouldBlock));
    process.resume();
    assert_eq!(read(&stream), Ok(3));
    process.kill();
    assert_eq!(read(&stream), Ok(0));
    assert_eq!(TcpStream::connect(SERVER).unwrap_err().kind(), ErrorKind::ConnectionRefused);
}

fn a_power_loss_leaves_connections_half_open() {
    let machine = Machine::new(SERVER.0);
    echo(machine);
    let mut stream = TcpStream::connect(SERVER).unwrap();
    machine.lose_power();
    assert_eq!(TcpStream::connect_timeout(&SERVER.into(), SECOND).unwrap_err().kind(), ErrorKind::TimedOut);
    echo(machine);
    assert_eq!(read(&stream), Err(ErrorKind::WouldBlock));
    stream.write_all(b"abc").unwrap();
    assert_eq!(read(&stream), Err(ErrorKind::ConnectionReset));
}

fn a_partition_loses_datagrams() {
    let process =
        Machine::new(SERVER.0).spawn(|| UdpSocket::bind(SERVER).unwrap().recv(&mut [0; 16]).unwrap() as i32);
    sim_env::set_network(|now, _, _| (now >= 3 * SECOND).then_some(SECOND));
    for len in 1..6 {
        sleep(SECOND);
        UdpSocket::bind("0.0.0.0:0").unwrap().send_to(&vec![0; len], SERVER).unwrap();
    }
    assert_eq!(process.wait(), 3);
}

fn tokio_gets_its_bytes_in_order_over_a_lossy_network() {
    echo(Machine::new(SERVER.0));
    let mut rng = types::Rng::new(1);
    sim_env::set_network(move |_, _, _| {
        rng.chance_ppm(900_000).then(|| Duration::from_millis(rng.below(20)))
    });
    let sent: Vec<u8> = (0..2_000_000).map(|index| (index % 251) as u8).collect();
    let (copy, mut received) = (sent.clone(), Vec::new());
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let (mut reader, mut writer) = tokio::net::TcpStream::connect(SERVER).await.unwrap().into_split();
        tokio::spawn(async move { writer.write_all(&copy).await });
        tokio::time::sleep(3600 * SECOND).await;
        reader.read_to_end(&mut received).await.unwrap();
    });
    assert!(received == sent);
}

fn connections_share_the_rate_of_their_link() {
    let process = Machine::new(SERVER.0).spawn(|| {
        let listener = TcpListener::bind(SERVER).unwrap();
        listener
            .incoming()
            .take(2)
            .map(|stream| stream.unwrap().read_to_end(&mut Vec::new()).unwrap() as i32)
            .sum()
    });
    sleep(SECOND);
    sim_env::set_rate(&[sim_env::CONTROLLER_IP], &[SERVER.0], Some(10_000));
    let began = Instant::now();
    for mut stream in [SERVER; 2].map(|address| TcpStream::connect(address).unwrap()) {
        stream.write_all(&[0; 30_000]).unwrap();
    }
    assert_eq!((process.wait(), began.elapsed().as_secs()), (60_000, 6));
    assert_eq!(sim_env::bytes_sent(sim_env::CONTROLLER_IP, SERVER.0), 60_000);
}

/// One test, because parallel tests would share the standard library's locks with simulated threads.
#[test]
fn the_simulated_kernel_behaves_as_linux_does() {
    a_seed_decides_scheduling_randomness_and_hash_order();
    simulate(1, each_machine_has_its_own_clocks);
    simulate(1, each_process_has_its_own_statics_and_output);
    simulate(1, a_paused_process_is_silent_and_a_killed_one_closes_its_sockets);
    simulate(1, a_power_loss_leaves_connections_half_open);
    simulate(1, a_partition_loses_datagrams);
    simulate(1, connections_share_the_rate_of_their_link);
    simulate(1, tokio_gets_its_bytes_in_order_over_a_lossy_network);
}

#[test]
fn the_random_bytes_of_tls_come_from_the_seed() {
    let draw = || {
        let mut bytes = [0; 32];
        aws_lc_rs::rand::fill(&mut bytes).unwrap();
        bytes
    };
    assert_eq!(simulate(1, draw), simulate(1, draw));
    assert_ne!(simulate(1, draw), simulate(2, draw));
}
