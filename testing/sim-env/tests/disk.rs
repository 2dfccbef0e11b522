//! A simulated disk keeps what was synced, may lose the rest, and shows nothing of the host.

#![cfg(test)]
#![cfg(all(target_os = "linux", target_env = "gnu"))]

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{ErrorKind, Write};
use std::net::Ipv4Addr;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;
use std::thread::{sleep, spawn};
use std::time::Duration;

use disk::StateEngine;
use rustix::fs::{CWD, RenameFlags};
use sim_env::{DiskFaults, Machine};
use storage::{Engine, Space, View, WriteBatch};

const MINUTE: Duration = Duration::from_secs(60);

type Test<T> = fn(Machine, &'static Path) -> T;

#[test]
fn a_power_loss_keeps_or_drops_each_unsynced_sector() {
    let found = outcomes(|machine, root| {
        let mut file = durable(root, "f", &[1; 1024]);
        file.write_all_at(&[2; 512], 512).unwrap();
        file.write_all(&[3; 512]).unwrap();
        machine.lose_power();
        fs::read(root.join("f")).unwrap().into_iter().step_by(512).collect::<Vec<_>>()
    });
    let expected = [vec![1, 1], vec![1, 2], vec![1, 1, 0], vec![1, 1, 3], vec![1, 2, 0], vec![1, 2, 3]];
    assert_eq!(found, expected.into());
}

#[test]
fn truncating_and_copying_are_not_durable_without_a_sync() {
    let found = outcomes(|machine, root| {
        durable(root, "new", b"new");
        durable(root, "f", b"old");
        fs::copy(root.join("new"), root.join("f")).unwrap();
        machine.lose_power();
        fs::read_to_string(root.join("f")).unwrap()
    });
    assert_eq!(Vec::from_iter(found), ["new", "old"]);
}

#[test]
fn a_power_loss_keeps_a_prefix_of_unsynced_directory_changes() {
    let found = outcomes(|machine, root| {
        fs::create_dir(root.join("d")).unwrap();
        durable(&root.join("d"), "e", b"e");
        let [a, b, c] = ["a", "b", "c"].map(|name| root.join(name));
        durable(root, "a", b"a");
        durable(root, "b", b"b");
        rustix::fs::renameat_with(CWD, &a, CWD, &b, RenameFlags::EXCHANGE).unwrap();
        fs::hard_link(&a, &c).unwrap();
        fs::rename(&b, &a).unwrap();
        fs::remove_dir_all(root.join("d")).unwrap();
        let mut draft = tempfile::NamedTempFile::new_in(root).unwrap();
        draft.write_all(b"t").unwrap();
        draft.persist(&c).unwrap().sync_all().unwrap();
        machine.lose_power();
        [a, b, c, root.join("d/e")].map(|path| fs::read_to_string(path).unwrap_or("-".into())).concat()
    });
    assert_eq!(found, ["ab-e", "ba-e", "babe", "a-be", "a-b-", "a-t-"].map(String::from).into());
}

#[test]
fn a_sync_takes_effect_only_when_it_returns() {
    let found = outcomes(|machine, root| {
        durable(root, "f", &[1]);
        let process = machine.spawn(|| {
            let mut file = File::create(root.join("f")).unwrap();
            file.write_all(&[2]).and_then(|()| file.sync_data()).map_or(1, |()| 0)
        });
        sleep(Duration::from_millis(1));
        machine.lose_power();
        (process.wait() == 0, fs::read(root.join("f")).unwrap()[0])
    });
    assert_eq!(found, [(false, 1), (false, 2), (true, 2)].into());
}

#[test]
fn a_killed_process_keeps_its_writes_and_loses_its_locks() {
    simulate(0, |machine, root| {
        machine.set_disk_faults(DiskFaults { hangs: true, ..DiskFaults::default() });
        let process = machine.spawn(|| {
            let mut file = File::create(root.join("f")).unwrap().try_clone().unwrap();
            file.lock().and_then(|()| file.write_all(b"x")).and_then(|()| file.sync_all()).map_or(1, |()| 0)
        });
        sleep(MINUTE);
        let waiter = spawn(|| File::open(root.join("f")).unwrap().lock());
        sleep(MINUTE);
        assert!(!waiter.is_finished());
        process.kill();
        waiter.join().unwrap().unwrap();
        assert_eq!(fs::read(root.join("f")).unwrap(), b"x");
    });
}

#[test]
fn faults_delay_refuse_and_corrupt() {
    simulate(0, |machine, root| {
        let (mut file, healthy) = (durable(root, "f", &[0xff]), DiskFaults::default());
        let content = |file: &File| {
            let mut byte = [0];
            file.read_exact_at(&mut byte, 0).map(|()| byte[0]).unwrap()
        };
        machine.set_disk_faults(DiskFaults { room: Some(4096), sync_fails: true, ..healthy });
        file.write_all_at(&[0; 4096], 1).unwrap();
        assert_eq!(rustix::fs::statvfs(root).unwrap().f_bavail, 0);
        assert_eq!(file.write_all(&[1; 4097]).unwrap_err().kind(), ErrorKind::StorageFull);
        file.write_all_at(&[7], 0).unwrap();
        assert!(file.sync_all().is_err());
        assert_eq!(content(&file), 0xff, "a failed sync loses its writes");

        machine.set_disk_faults(DiskFaults {
            write_fails: true,
            slow: MINUTE,
            rot_ppm: 1_000_000,
            ..healthy
        });
        assert!(file.write_all(&[1]).is_err() && sim_env::now() > MINUTE);
        assert_eq!(content(&file).count_zeros(), 1);

        machine.set_disk_faults(healthy);
        assert_eq!(content(&file), 0xff);
        machine.flip_bits(root, 1);
        machine.lose_power();
        assert_eq!(content(&file).count_zeros(), 1);
    });
}

#[test]
fn nothing_of_the_host_shows() {
    let look: Test<_> = |machine, root| {
        assert_eq!(fs::canonicalize("src").unwrap(), Path::new("/proc/self/cwd/src"));
        assert_eq!(std::path::absolute("src").unwrap(), Path::new("/proc/self/cwd/src"));
        assert!(
            fs::read("/proc/stat").is_err()
                && fs::read_dir("/sys").is_err()
                && fs::metadata("/proc/self/fd").is_err()
        );
        assert_eq!(rustix::fs::statfs(root).unwrap().f_type, libc::EXT4_SUPER_MAGIC);
        assert_eq!(rustix::process::getrlimit(rustix::process::Resource::Nofile).current, Some(65_536));
        let boot_id = || {
            let process = machine.spawn(|| {
                fs::read("/proc/sys/kernel/random/boot_id").unwrap().into_iter().map(i32::from).sum()
            });
            process.wait()
        };
        let first_boot = boot_id();
        assert_eq!(boot_id(), first_boot);
        machine.lose_power();
        assert_ne!(boot_id(), first_boot);

        drop(["a", "b", "c"].map(|name| durable(root, name, b"x")));
        let entries =
            fs::read_dir(root).unwrap().flatten().map(|entry| (entry.file_name(), entry.metadata().unwrap()));
        entries
            .map(|(name, file)| (name, file.ino(), file.modified().unwrap(), file.blocks()))
            .collect::<Vec<_>>()
    };
    let first = simulate(1, look);
    assert_eq!((first.len(), &first), (3, &simulate(1, look)));
}

#[test]
fn fjall_recovers_what_it_persisted() {
    fn with_keyspace(machine: Machine, root: &'static Path, work: fn(&fjall::Database, &fjall::Keyspace)) {
        let process = machine.spawn(move || {
            let database = fjall::Database::builder(root).open().unwrap();
            work(&database, &database.keyspace("k", fjall::KeyspaceCreateOptions::default).unwrap());
            sim_env::exit(0)
        });
        assert_eq!(process.wait(), 0, "{}", String::from_utf8_lossy(&process.take_stderr()));
    }
    for seed in 0..5 {
        simulate(seed, |machine, root| {
            with_keyspace(machine, root, |_, _| {});
            machine.sync_disk();
            with_keyspace(machine, root, |database, keyspace| {
                keyspace.insert("synced", "1").unwrap();
                database.persist(fjall::PersistMode::SyncAll).unwrap();
                keyspace.insert("unsynced", "2").unwrap();
            });
            machine.lose_power();
            with_keyspace(machine, root, |_, keyspace| assert!(keyspace.contains_key("synced").unwrap()));
        });
    }
}

#[test]
fn the_state_engine_opens_after_a_crash_at_any_moment_of_its_creation() {
    const SYNC: Duration = Duration::from_millis(1);
    let were_written = outcomes(|machine, root| {
        machine.set_disk_faults(DiskFaults { slow: SYNC, ..DiskFaults::default() });
        let writer = machine.spawn(|| {
            let (engine, mut batch) =
                (StateEngine::open(&root.join("state")).unwrap(), WriteBatch::default());
            batch.put(Space(1), "key".into(), "value".into());
            engine.write(batch).unwrap();
            engine.persist().unwrap();
            sim_env::exit(0)
        });
        sleep(SYNC * rand::random_range(0..200));
        let is_written = writer.exit_code() == Some(0);
        if rand::random() {
            writer.kill()
        } else {
            machine.lose_power()
        }
        let reader = machine.spawn(move || {
            let engine = StateEngine::open(&root.join("state")).unwrap();
            assert!(engine.view().get(Space(1), b"key").unwrap().is_some() || !is_written);
            sim_env::exit(0)
        });
        assert_eq!(reader.wait(), 0, "{}", String::from_utf8_lossy(&reader.take_stderr()));
        is_written
    });
    assert_eq!(were_written, [false, true].into(), "the crashes cover all of the creation");
}

fn simulate<T: Send + 'static>(seed: u64, test: Test<T>) -> T {
    let directory = tempfile::tempdir().unwrap();
    let root: &Path = directory.path().join("disk").leak();
    fs::create_dir(root).unwrap();
    let main = move || {
        let machine = Machine::new(Ipv4Addr::new(10, 0, 0, 1));
        machine.mount(root);
        test(machine, root)
    };
    spawn(move || sim_env::run(seed, main)).join().unwrap()
}

fn outcomes<T: Ord + Send + 'static>(test: Test<T>) -> BTreeSet<T> {
    (0..100).map(|seed| simulate(seed, test)).collect()
}

fn durable(directory: &Path, name: &str, content: &[u8]) -> File {
    let mut file = File::create_new(directory.join(name)).unwrap();
    file.write_all(content).unwrap();
    file.sync_all().unwrap();
    File::open(directory).unwrap().sync_all().unwrap();
    file
}
