//! A driver on one end of a pipe, and its client on the other.

use std::future::pending;
use std::pin::pin;

use futures_util::FutureExt;
use tokio::io::{AsyncReadExt, AsyncWriteExt, BufWriter, DuplexStream, duplex};
use tokio::time::{sleep, timeout};

use super::departure::LARGE_WRITE_BYTES;
use super::*;
use crate::Tasks;
use crate::fair_share::LARGE_INPUT_BYTES;

const SECOND: Duration = Duration::from_secs(1);
/// Longer than the silence that shows a client to have waited.
const WAITED: Duration = Duration::from_millis(300);

#[sim_test::test]
async fn a_request_is_dropped_only_if_its_client_has_given_up() {
    let cases = [
        // The delay, the size of the write, when its client closes, and whether it is dropped.
        (Delay::None, 0, WAITED, false),
        (Delay::Brief, 0, Duration::ZERO, false),
        (Delay::Brief, 0, WAITED, true),
        (Delay::Brief, LARGE_WRITE_BYTES, Duration::ZERO, false),
        (Delay::Queue, 0, Duration::ZERO, false),
        (Delay::Queue, 0, WAITED, true),
        (Delay::Queue, LARGE_WRITE_BYTES, Duration::ZERO, true),
        (Delay::Queue, LARGE_WRITE_BYTES, 2 * SECOND, false),
        (Delay::Indefinite, 0, Duration::ZERO, true),
        (Delay::Indefinite, 0, 2 * SECOND, false),
    ];
    for (delay, bytes, open_for, is_dropped) in cases {
        for can_be_abandoned in [true, false] {
            let tasks = Tasks::default();
            let (mut driver, client) = connect(&tasks, b"");
            let work = pin!(sleep(SECOND + WAITED));
            let (result, ()) =
                tokio::join!(driver.watch(bytes, can_be_abandoned).run(work, || delay), async {
                    sleep(open_for).await;
                    drop(client);
                });
            let expected =
                if is_dropped && can_be_abandoned { Err(ClientLeft::WhileWaiting) } else { Ok(()) };
            assert_eq!(result, expected, "{delay:?}, {bytes} bytes, open for {open_for:?}");
        }
    }
}

#[sim_test::test]
async fn a_slow_request_that_is_not_stuck_runs_although_its_client_has_waited_and_closed() {
    let tasks = Tasks::default();
    let (mut driver, client) = connect(&tasks, b"");
    let work = pin!(sleep(2 * WAITED));
    let (result, ()) = tokio::join!(driver.watch(0, true).run(work, || Delay::Brief), async {
        sleep(WAITED).await;
        drop(client);
    });
    assert_eq!(result, Ok(()));
}

#[sim_test::test]
async fn a_client_that_closes_while_it_waits_for_the_thread_has_left_if_it_was_silent_or_wrote_much() {
    for (open_for, has_left) in [(Duration::ZERO, false), (WAITED, true)] {
        let (tasks, share) = (Tasks::default(), FairShare::default());
        share.spend(1_000, 0);
        let mut ahead = pin!(share.turn());
        assert!(ahead.as_mut().now_or_never().is_none());
        let (driver, client) = connect(&tasks, &[0; LARGE_INPUT_BYTES]);
        let mut driver = driver.with_share(&share);
        tokio::join!(driver.begin_round(false), async {
            sleep(open_for).await;
            drop(client);
            sleep(SECOND).await;
            ahead.await;
        });
        assert_eq!(driver.has_left(), has_left);
        assert_eq!(
            driver.watch(LARGE_WRITE_BYTES - 1, true).run(pin!(async {}), || Delay::None).await,
            Ok(())
        );
        let large = driver.watch(LARGE_WRITE_BYTES, true).run(pin!(async {}), || Delay::None).await;
        assert!(has_left || large == Err(ClientLeft::BeforeStart));
    }
}

#[sim_test::test]
async fn the_rest_of_a_pipeline_is_abandoned_after_a_pause_only_if_its_client_has_closed() {
    for (is_paused, is_closed) in [(false, true), (true, false), (true, true)] {
        let tasks = Tasks::default();
        let (mut driver, mut client) = connect(&tasks, b"");
        client.write_all(b"first second").await.unwrap();
        assert_eq!(driver.read().await.unwrap(), Received::Input);
        driver.begin_round(false).await;
        driver.consume(b"first ".len());
        if is_closed {
            client.shutdown().await.unwrap();
        }
        if is_paused {
            tasks.lifecycle().pretend_pause();
        }
        driver.begin_round(false).await;
        assert_eq!((driver.input(), driver.has_left()), (&b"second"[..], is_paused && is_closed));
    }
}

#[sim_test::test]
async fn input_that_arrives_during_a_wait_follows_in_order_with_a_later_time_even_at_a_stop() {
    let tasks = Tasks::default();
    let (mut driver, mut client) = connect(&tasks, b"first ");
    client.write_all(b"second").await.unwrap();
    let began = driver.round();
    driver.watch(0, true).run(pin!(sleep(SECOND)), || Delay::Indefinite).await.unwrap();
    assert_eq!(driver.input(), b"first ");

    client.write_all(b" third").await.unwrap();
    tasks.stop(SECOND).await;
    assert_eq!(driver.read().await.unwrap(), Received::Input);
    driver.begin_round(false).await;
    assert!(driver.round().since(began) >= SECOND);
    assert_eq!((driver.read().await.unwrap(), driver.input()), (Received::End, &b"first second"[..]));
}

#[sim_test::test]
async fn an_announced_request_is_read_to_its_place_in_one_turn() {
    const LEN: usize = 500_000;
    let (tasks, share) = (Tasks::default(), FairShare::default());
    let (stream, mut client) = duplex(64 << 10);
    let mut driver = drive(Box::new(stream), &[0; READ_BYTES], &tasks).with_share(&share);
    let receive = async {
        driver.begin_round(false).await;
        let mut places = Vec::new();
        while driver.input().len() < LEN {
            driver.expect(LEN - driver.input().len());
            driver.shrink_input();
            driver.read().await.unwrap();
            places.push(driver.input().as_ptr().addr());
            share.spend(1_000, 0);
            assert!(driver.begin_round(false).now_or_never().is_some());
        }
        assert!(places.len() > 1 && places.iter().all(|place| *place == places[0]));
        driver.expect(0);
        assert!(driver.begin_round(false).now_or_never().is_none(), "the next request needs a turn");
    };
    let rest = vec![0; LEN - READ_BYTES];
    let ((), sent) = tokio::join!(receive, client.write_all(&rest));
    sent.unwrap();
}

#[sim_test::test]
async fn a_mere_announcement_takes_little_memory() {
    let tasks = Tasks::default();
    let (mut driver, _client) = connect(&tasks, b"$500000000");
    driver.expect(500_000_000);
    assert!(driver.read().now_or_never().is_none());
    assert!(driver.input_capacity <= 4 * READ_BYTES);
}

#[sim_test::test]
async fn a_stop_wakes_a_connection_that_has_waited_before() {
    let tasks = Tasks::default();
    let (mut driver, mut client) = connect(&tasks, b"");
    let reader = tokio::spawn(async move {
        while driver.read().await.unwrap() == Received::Input {}
        driver.input().len()
    });
    for _ in 0..3 {
        client.write_u8(0).await.unwrap();
        sleep(SECOND).await;
    }
    assert!(!reader.is_finished());
    tasks.stop(SECOND).await;
    assert_eq!(timeout(SECOND, reader).await.unwrap().unwrap(), 3);
}

#[sim_test::test]
async fn an_idle_connection_gives_back_the_room_of_a_large_request() {
    let tasks = Tasks::default();
    let (mut driver, _client) = connect(&tasks, &[7; 100_000]);
    driver.consume(99_999);
    assert!(timeout(SECOND / 2, driver.read()).await.is_err());
    assert!(driver.has_spare(0));
    assert!(timeout(SECOND, driver.read()).await.is_err());
    assert_eq!((driver.has_spare(0), driver.input()), (false, &[7][..]));
}

#[sim_test::test]
async fn output_and_value_arrive_once_however_little_each_write_and_flush_takes() {
    for room in 1..20 {
        let tasks = Tasks::default();
        let (near, mut client) = duplex(room);
        let mut driver = drive(Box::new(BufWriter::with_capacity(8, near)), b"", &tasks);
        let send = async move {
            let mut output = b"header ".to_vec();
            driver.send(&mut output, b"value", SECOND).await.unwrap();
            output.extend_from_slice(b" and its end");
            poll_fn(|cx| driver.poll_send(cx, &mut output)).await.unwrap();
            driver.close().await;
        };
        let mut received = String::new();
        tokio::join!(send, client.read_to_string(&mut received)).1.unwrap();
        assert_eq!(received, "header value and its end");
    }
}

#[sim_test::test]
async fn a_timer_outlives_its_request_only_on_a_busy_connection() {
    for (gap, is_kept) in [(SECOND, false), (Duration::ZERO, true)] {
        let tasks = Tasks::default();
        let (mut driver, _client) = connect(&tasks, b"");
        for _ in 0..2 {
            sleep(gap).await;
            assert!(
                driver.watch(0, true).run(pin!(pending::<()>()), || Delay::None).now_or_never().is_none()
            );
        }
        assert_eq!(driver.socket.shared_timer.is_some(), is_kept);
    }
}

fn connect<'a>(tasks: &Tasks, input: &[u8]) -> (ConnectionDriver<'a>, DuplexStream) {
    let (near, client) = duplex(64);
    (drive(Box::new(near), input, tasks), client)
}

fn drive<'a>(stream: Box<dyn Stream>, input: &[u8], tasks: &Tasks) -> ConnectionDriver<'a> {
    ConnectionDriver::new(stream, input, &Peer::plaintext(([127, 0, 0, 1], 0).into()), &tasks.lifecycle())
}
