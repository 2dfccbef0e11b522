use super::*;
use crate::pacing::DOWN_AFTER;

const KEYS_MAX: usize = 32;
const SECOND: Duration = Duration::from_secs(1);

#[test]
fn keys_go_in_parallel_up_to_the_limit_and_each_keeps_its_order() {
    let (mut window, now) = window_of(3, "aa--bc");
    assert_eq!(start_all(&mut window, now), [0, 2, 4]);
    for (taken, next) in [(4, vec![5]), (5, vec![]), (2, vec![3]), (0, vec![1])] {
        window.handle_taken(taken);
        assert_eq!(start_all(&mut window, now), next);
    }
    assert_eq!(window.oldest_ms(), Some(1));
}

#[test]
fn with_one_call_no_key_overtakes_a_failing_message_whose_retries_back_off() {
    let (mut window, mut now) = window_of(1, "ab");
    for delay_ms in [100, 200, 400, 800, 1600].into_iter().chain([2000; 40]) {
        assert_eq!(start_all(&mut window, now), [0]);
        assert_eq!(fail(&mut window, now, 0), Verdict::Retry);
        assert_eq!((window.start(now), window.wants_messages(now)), (None, false));
        assert_eq!(window.next_timeout(now), Some(now + Duration::from_millis(delay_ms)));
        now += Duration::from_millis(delay_ms);
    }
}

#[test]
fn keys_that_keep_failing_leave_half_of_the_calls_to_the_others() {
    let (mut window, now) = window_of(4, "abcdefg");
    for index in start_all(&mut window, now) {
        fail(&mut window, now, index);
    }
    assert_eq!(window.start(now), Some(4));
    window.handle_taken(4);
    assert_eq!(start_all(&mut window, now + SECOND), [0, 1, 5, 6]);
}

#[test]
fn a_dead_subscriber_gets_ten_retries_a_second_and_a_success_ends_that_limit() {
    let (mut window, began) = window_of(64, "abcdefghijklmnopqrstuvwxyz");
    let mut calls = 0;
    for now in (0..=1000).map(|ms| began + Duration::from_millis(ms)) {
        for index in start_all(&mut window, now) {
            fail(&mut window, now, index);
            calls += 1;
        }
    }
    assert_eq!(calls, 26 + 10);
    let index = window.start(began + 2 * SECOND).unwrap();
    window.handle_taken(index);
    assert_eq!(start_all(&mut window, began + 2 * SECOND).len(), 25);
}

#[test]
fn retry_after_pauses_every_key() {
    let pause = 30 * SECOND;
    let (mut window, now) = window_of(2, "abc");
    start_all(&mut window, now);
    window.handle_failed(now, 0, &CallError { retry_after: Some(pause), ..error(true) });
    window.handle_taken(1);
    assert_eq!(window.next_timeout(now), Some(now + pause));
    assert_eq!(window.start(now + pause - SECOND), None);
    assert_eq!(start_all(&mut window, now + pause), [0, 2]);
}

#[test]
fn only_failed_calls_count_towards_setting_a_message_aside() {
    let (mut window, mut now) = window_of(2, "aa");
    window.set_aside_after = Some(2);
    window.start(now);
    window.handle_held(now, 0, String::new());
    for verdict in [Verdict::Retry, Verdict::SetAside, Verdict::SetAside] {
        now += SECOND;
        assert_eq!(start_all(&mut window, now), [0]);
        assert_eq!(fail(&mut window, now, 0), verdict);
    }
    window.handle_set_aside(0);
    assert_eq!(start_all(&mut window, now + SECOND), [1]);
}

#[test]
fn a_silent_call_is_reported_and_holds_its_key_until_its_own_message_is_discarded() {
    let (mut window, now) = window_of(2, "aaa");
    window.start(now);
    assert!(window.failure(now + 29 * SECOND).is_none());
    assert_eq!(window.failure(now + 32 * SECOND).unwrap().since, now);
    window.retain(&|index| index != 1);
    assert_eq!(window.start(now), None);
    window.retain(&|index| index != 0);
    assert_eq!(start_all(&mut window, now), [2]);
}

#[test]
fn too_many_failed_keys_are_parked_from_the_end_of_a_queue_and_come_back_with_their_count() {
    let keys = KEYS_MAX as u64 + 1;
    let (mut window, now) = window_of_many(2, keys);
    (0..keys).for_each(|key| window.push(100 + key, key, 0));
    while let Some(index) = window.start(now) {
        fail(&mut window, now, index);
    }
    assert!(!window.wants_messages(now));
    let parked = Vec::from_iter(std::iter::from_fn(|| window.surplus().inspect(|it| window.evict(it.0))));
    let shown = parked.iter().map(|(place, mark)| (place.index, mark.failed_calls));
    assert_eq!(Vec::from_iter(shown), [(101, None), (1, Some(1))]);
    assert!(window.wants_messages(now));

    window.restore(now, parked[1].0, parked[1].1);
    assert_eq!((window.start(now), window.surplus(), window.failed_calls(1)), (None, None, 1));
}

#[test]
fn a_subscriber_that_is_down_gets_twenty_calls_a_second_with_any_number_of_keys() {
    for count in [500, 5000] {
        let (mut window, now) = window_of_many(16, count);
        window.set_aside_after = Some(3);
        assert_eq!(fail_for_a_second(&mut window, now, true), DOWN_AFTER + 20);
    }
}

#[test]
fn refused_messages_are_set_aside_as_fast_as_their_own_delays_allow() {
    let (mut window, now) = window_of_many(16, 500);
    window.set_aside_after = Some(3);
    assert_eq!((fail_for_a_second(&mut window, now, false), window.oldest_index()), (1500, None));
}

#[test]
fn the_newest_keys_go_first_from_when_the_oldest_hang_until_a_probe_is_answered() {
    let (mut window, now) = window_of_many(4, 20);
    for index in start_all(&mut window, now) {
        window.handle_failed(now, index, &error(true));
    }
    window.retain(&|index| index >= 4);
    assert!(window.wants_messages(now));
    assert_eq!(window.start(now), Some(19));
    window.handle_taken(19);
    assert_eq!(start_all(&mut window, now + SECOND), [4, 18, 17, 16]);
    window.handle_taken(4);
    window.handle_taken(18);
    assert_eq!(start_all(&mut window, now + SECOND), [5, 6]);
}

#[test]
fn a_single_failure_does_not_wait_for_a_round_of_stuck_keys() {
    let (mut window, began) = window_of_many(16, 500);
    fail_for_a_second(&mut window, began, false);
    window.push(500, 500, 0);
    assert_eq!(window.start(began + SECOND), Some(500));
    fail(&mut window, began + SECOND, 500);
    assert!([2, 3].map(|seconds| window.start(began + seconds * SECOND)).contains(&Some(500)));
}

#[test]
fn the_frontier_has_passed_exactly_what_overtook_a_waiting_message() {
    let keys = "abcabc";
    let (mut window, _) = window_of(3, keys);
    for index in [1, 2, 4] {
        window.handle_taken(index);
    }
    let frontier = window.frontier(6).unwrap();
    let passed = (0..).zip(keys.chars()).filter(|(index, key)| frontier.has_passed(*index, (*key).into()));
    assert_eq!(Vec::from_iter(passed), [(1, 'b'), (2, 'c'), (4, 'b')]);
    assert_eq!(window_of(1, keys).0.frontier(6), None);
}

/// Each character is a message's key.
fn window_of(calls_max: u32, keys: &str) -> (Window, Instant) {
    let mut window = Window::new(calls_max, KEYS_MAX, None);
    for (index, key) in (0..).zip(keys.chars()) {
        window.push(index, key.into(), index);
    }
    (window, Instant::now())
}

fn start_all(window: &mut Window, now: Instant) -> Vec<u64> {
    std::iter::from_fn(|| window.start(now)).collect()
}

fn fail(window: &mut Window, now: Instant, index: u64) -> Verdict {
    window.handle_failed(now, index, &error(false))
}

fn error(is_outage: bool) -> CallError {
    CallError { reason: "refused".to_owned(), retry_after: None, is_outage }
}

/// Each message has a key of its own.
fn window_of_many(calls_max: u32, count: u64) -> (Window, Instant) {
    let (mut window, now) = window_of(calls_max, "");
    (0..count).for_each(|index| window.push(index, index, 0));
    (window, now)
}

/// Fails every call at once, for one second. Returns how many there were.
fn fail_for_a_second(window: &mut Window, began: Instant, is_outage: bool) -> u32 {
    let mut calls = 0;
    for now in (0..=1000).map(|ms| began + Duration::from_millis(ms)) {
        while let Some(index) = window.start(now) {
            calls += 1;
            if window.handle_failed(now, index, &error(is_outage)) == Verdict::SetAside {
                window.handle_set_aside(index);
            }
        }
    }
    calls
}
