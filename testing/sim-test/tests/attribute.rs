//! What a test with the attribute can rely on.

#![cfg(test)]

use std::net::TcpStream;

#[sim_test::test]
#[should_panic(expected = "the reason")]
fn a_panic_fails_the_test_with_its_message() {
    panic!("the reason");
}

#[test]
#[should_panic(expected = "the test's process failed")]
fn a_body_that_was_not_run_does_not_pass() {
    sim_test::run(module_path!(), "no_such_test", false, || {});
}

#[sim_test::test(real)]
fn the_developers_variables_are_gone() {
    assert_eq!(std::env::var_os("HOME"), None);
}

#[sim_test::test(multi_thread)]
async fn a_free_port_refuses_connections_until_it_is_bound() {
    let address = sim_test::free_address();
    assert_ne!(address, sim_test::free_address());
    assert_eq!(TcpStream::connect(address).unwrap_err().kind(), std::io::ErrorKind::ConnectionRefused);
    let _listener = tokio::net::TcpListener::bind(address).await.unwrap();
    TcpStream::connect(address).unwrap();
}

#[cfg(all(target_os = "linux", target_env = "gnu"))]
mod simulated {
    use std::time::{Duration, Instant};

    #[sim_test::test]
    async fn only_waiting_takes_time() {
        let start = Instant::now();
        std::hint::black_box(vec![1_u8; 50 << 20]);
        tokio::time::sleep(Duration::from_secs(600)).await;
        assert!((600_000..600_003).contains(&start.elapsed().as_millis()));
    }

    #[sim_test::test]
    #[should_panic(expected = "has not ended after")]
    fn an_endless_poll_fails() {
        loop {
            std::thread::sleep(Duration::from_secs(1));
        }
    }
}
