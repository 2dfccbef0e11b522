//! What callers rely on holds for both implementations.

macro_rules! contract {
    ($system:ident) => {
        mod $system {
            use std::fs::{self, File};
            use std::io::{ErrorKind, Read, Write};
            use std::net::{TcpListener, TcpStream};
            use std::os::unix::net::UnixDatagram;
            use std::time::Duration;

            use crate::$system as system;

            #[test]
            fn file_hints_keep_the_contents() {
                let directory = tempfile::tempdir().unwrap();
                let path = directory.path().join("file");
                fs::write(&path, [7; 10_000]).unwrap();
                let file = File::open(&path).unwrap();
                system::evict(&file, 0, 10_000);
                system::read_ahead(&file);
                drop(system::open_direct(&path));
                assert_eq!(fs::read(&path).unwrap(), [7; 10_000]);
                assert!(system::open_direct(&directory.path().join("missing")).is_none());
                assert!(!system::is_in_memory(&directory.path().join("missing")));
            }

            #[test]
            fn a_background_thread_does_not_slow_down_the_others() {
                let nice = || rustix::process::getpriority_process(None).unwrap();
                let before = nice();
                system::disable_huge_pages();
                assert!(system::anonymous_memory().unwrap_or(0) < system::memory_limit().unwrap_or(u64::MAX));
                std::thread::spawn(|| system::set_thread_nice(19)).join().unwrap();
                assert_eq!(nice(), before);
            }

            #[test]
            fn the_clock_advances() {
                let before = system::since_boot();
                std::thread::sleep(Duration::from_millis(2));
                assert!(system::since_boot() >= before + Duration::from_millis(1));
                assert!(system::clock_source().is_none_or(|name| !name.contains('\n')));
                assert_eq!(system::boot_id(), system::boot_id());
            }

            #[test]
            fn a_tuned_connection_carries_bytes() {
                let listener = TcpListener::bind("127.0.0.1:0").unwrap();
                let mut sender = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
                assert!(system::tcp_segments(None).is_none_or(|segments| segments.sent > 0));
                let (mut receiver, _) = listener.accept().unwrap();
                system::set_unacknowledged_timeout(&sender, Duration::from_secs(3)).unwrap();
                system::delay_acks(&receiver);
                system::limit_unsent(std::os::fd::AsFd::as_fd(&sender), 1024);
                sender.write_all(b"frame").unwrap();
                let mut received = [0; 5];
                receiver.read_exact(&mut received).unwrap();
                assert_eq!(&received, b"frame");
            }

            #[test]
            fn a_corked_connection_sends_its_bytes_when_it_closes() {
                let listener = TcpListener::bind("127.0.0.1:0").unwrap();
                let mut sender = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
                let (mut receiver, _) = listener.accept().unwrap();
                system::cork(std::os::fd::AsFd::as_fd(&sender));
                sender.write_all(b"reply").unwrap();
                drop(sender);
                let mut received = Vec::new();
                receiver.read_to_end(&mut received).unwrap();
                assert_eq!(received, b"reply");
            }

            #[test]
            fn an_abstract_address_works_or_is_unsupported() {
                let name = format!("althing-test-{}-{}", stringify!($system), std::process::id());
                match system::abstract_address(&name) {
                    Ok(address) => {
                        let socket = UnixDatagram::bind_addr(&address).unwrap();
                        assert_eq!(socket.send_to_addr(b"x", &address).unwrap(), 1);
                    }
                    Err(error) => assert_eq!(error.kind(), ErrorKind::Unsupported),
                }
            }

            #[test]
            fn usage_is_measured_or_unsupported() {
                match system::usage(None) {
                    Ok(usage) => assert!((1..=usage.virtual_bytes).contains(&usage.resident_bytes)),
                    Err(error) => assert_eq!(error.kind(), ErrorKind::Unsupported),
                }
                assert!(system::usage(Some(u32::MAX)).is_err());
                let files = system::open_files().unwrap();
                assert!((1..=files.limit.unwrap_or(u64::MAX)).contains(&files.count));
                assert!(system::open_files_max().is_none_or(|most| most >= files.count));
            }
        }
    };
}

#[cfg(target_os = "linux")]
contract!(linux);
contract!(portable);

#[cfg(any(target_os = "macos", all(target_os = "linux", not(feature = "portable"))))]
#[test]
fn linux_and_macos_report_their_limits_and_name_their_boot() {
    assert!(crate::memory_limit().unwrap() >= 1 << 20);
    assert!(crate::open_files_max().unwrap() >= 256);
    assert_eq!(crate::boot_id().unwrap().trim().len(), 36, "a UUID");
}
