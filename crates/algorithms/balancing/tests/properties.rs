//! The property that defines each policy, and those of zones, slow start and outlier ejection.

#![allow(clippy::unwrap_used)]

use std::time::Duration;

use balancing::compare::{Experiment, Fault};
use balancing::{Duty, Member, Outcome, OutlierConfig, Policy, Pool, PoolConfig, Query, Ticket, hash};
use types::{Rng, Time};

const START: Time = Time(0);
const BY_LOAD: [Policy; 3] = [Policy::P2c, Policy::LeastConnections, Policy::BoundedLoad];
const MAGLEV_SIZE: u64 = 65_537;

#[test]
fn random_shares_follow_the_weights() {
    let (weights, picks) = ([1, 2, 3, 4, 40], 1_000_000);
    let counts = counts(&mut pool(Policy::Random, &weights), START, picks);
    let term = |(count, weight): (&u64, u32)| {
        let expected = (picks * u64::from(weight) / 50) as f64;
        (*count as f64 - expected).powi(2) / expected
    };
    let chi_squared: f64 = counts.iter().zip(weights).map(term).sum();
    assert!(chi_squared < 33.4, "p > 1e-6 with 4 degrees of freedom: {counts:?}");
}

#[test]
fn any_cycle_of_round_robin_gives_each_backend_exactly_its_share() {
    for seed in 0..50 {
        let mut rng = Rng::new(seed);
        let weights: Vec<u32> = (0..rng.between(1, 8)).map(|_| rng.between(1, 9) as u32).collect();
        for (policy, shares) in
            [(Policy::Weighted, weights.clone()), (Policy::RoundRobin, vec![1; weights.len()])]
        {
            let (mut pool, cycle) = (pool(policy, &weights), shares.iter().sum::<u32>() as usize);
            let picks: Vec<usize> = (0..3 * cycle).map(|_| route(&mut pool, START, 0)).collect();
            for window in picks.windows(cycle) {
                let count = |index| window.iter().filter(|pick| **pick == index).count() as u32;
                assert_eq!((0..shares.len()).map(count).collect::<Vec<_>>(), shares, "seed {seed}");
            }
        }
    }
}

#[test]
fn weighted_backends_keep_their_turns_while_another_comes_and_goes() {
    for (weight, picks_between) in [(1, 1), (1, 2), (1_000, 1), (1_000, 7)] {
        let mut pool = pool(Policy::Weighted, &[1; 3]);
        let mut shares = [0; 3];
        for _ in 0..300 {
            pool.upsert(START, member(3, weight), 3);
            let beside = counts(&mut pool, START, picks_between);
            pool.remove(&member(3, weight).name);
            let without = counts(&mut pool, START, picks_between);
            for (index, share) in shares.iter_mut().enumerate() {
                *share += beside[index] + without[index];
            }
        }
        // A turn costs more credit while the fourth is there, so the numbers of turns need not be equal.
        assert!(4 * shares.iter().min().unwrap() >= 3 * shares.iter().max().unwrap(), "{weight}: {shares:?}");
    }
}

#[test]
fn no_weighted_backend_gets_a_burst_after_a_heavy_one_has_left() {
    let mut pool = pool(Policy::Weighted, &[1, 1, 1_000]);
    while route(&mut pool, START, 0) == 2 {}
    pool.remove(&member(2, 1_000).name);
    let [first, second, ..] = counts(&mut pool, START, 20);
    assert!(first.abs_diff(second) <= 2, "{first} and {second}");
}

#[test]
fn least_connections_picks_a_minimum_and_its_counters_survive_changes() {
    let (weights, mut rng) = ([1, 2, 3, 5], Rng::new(1));
    let (mut pool, mut open) = (pool(Policy::LeastConnections, &weights), Vec::<(Ticket, usize)>::new());
    for step in 0..3_000 {
        if step % 100 == 0 {
            pool.upsert(START, member(9, 1), 9);
            pool.remove(&member(9, 1).name);
            pool.upsert(START, member(2, weights[2]), 2);
        }
        if open.len() > 30 {
            pool.release(open.swap_remove(rng.below(30) as usize).0);
        }
        let load = |index: usize| {
            open.iter().filter(|(_, at)| *at == index).count() as f64 / f64::from(weights[index])
        };
        let (ticket, &index) = pool.pick(START, Query::default()).unwrap();
        assert!((0..4).all(|other| load(index) <= load(other)));
        open.push((ticket, index));
    }
}

#[test]
fn p2c_gives_no_backend_more_than_two_nths() {
    let mut pool = pool(Policy::P2c, &[1; 10]);
    let mut counts = [0; 10];
    for _ in 0..50_000 {
        let (ticket, &index) = pool.pick(START, Query::default()).unwrap();
        pool.report(START + Duration::from_millis(3u64.pow(index as u32 + 1)), ticket, Outcome::Success);
        pool.release(ticket);
        counts[index] += 1;
    }
    assert!((9_500..=10_400).contains(&counts[0]), "the fastest wins whenever it is drawn: {counts:?}");
    assert!(counts.is_sorted_by(|a, b| a >= b));
}

#[test]
fn p2c_shares_one_clients_requests_by_weight_despite_jitter_and_an_error() {
    for (seed, weights, expected) in [(1, [1, 1], 1_000), (2, [1, 1], 1_000), (3, [3, 1], 1_500)] {
        let (mut pool, mut rng, mut now, mut first) =
            (pool(Policy::P2c, &weights), Rng::new(seed), START, 0u32);
        for number in 0..2_000 {
            let (ticket, &index) = pool.pick(now, Query::default()).unwrap();
            let pause_us = if rng.chance_ppm(5_000) { 200_000 } else { rng.between(300, 1_500) };
            now = now + Duration::from_micros(pause_us);
            pool.report(now, ticket, if number == 10 { Outcome::Failure } else { Outcome::Success });
            pool.release(ticket);
            now = now + Duration::from_millis(10);
            first += u32::from(index == 0);
        }
        assert!(first.abs_diff(expected) < 100, "seed {seed}: {first}");
    }
}

#[test]
fn p2c_avoids_a_slow_backend() {
    for seed in 0..3 {
        let experiment =
            Experiment { backends: 10, requests: 20_000, latency: ms(10), ejection: false, seed };
        let (healthy, slow) =
            (experiment.run(Policy::P2c, Fault::None), experiment.run(Policy::P2c, Fault::Slow));
        assert!(slow.faulty_share <= 0.01, "{slow:?}");
        assert!(slow.p99 <= healthy.p99.mul_f64(1.2), "{slow:?}");
    }
}

#[test]
fn a_backend_that_fails_fast_attracts_least_connections_but_not_p2c() {
    let experiment = Experiment { backends: 10, requests: 20_000, latency: ms(10), ejection: false, seed: 1 };
    let errors = |experiment: Experiment, policy| experiment.run(policy, Fault::Failing).error_share;
    assert!((errors(experiment, Policy::RoundRobin) - 0.1).abs() < 0.001);
    assert!(errors(experiment, Policy::LeastConnections) > 0.3);
    assert!(errors(experiment, Policy::P2c) < 0.001);
    assert!(errors(Experiment { ejection: true, ..experiment }, Policy::LeastConnections) < 0.001);
}

#[test]
fn the_ring_moves_only_the_keys_of_the_backend_that_left_or_came() {
    let mut pool = pool(Policy::Ring, &[1; 10]);
    let before = owners(&mut pool, keys(20_000));
    let peak = (0..10).map(|index| before.iter().filter(|owner| **owner == index).count()).max().unwrap();
    assert!(peak as f64 <= 1.4 * 2_000.0);
    pool.remove(&member(3, 1).name);
    let without = owners(&mut pool, keys(20_000));
    assert!(before.iter().zip(&without).all(|(old, new)| *new != 3 && (old == new || *old == 3)));
    pool.upsert(START, member(10, 1), 10);
    let after = owners(&mut pool, keys(20_000));
    assert!(after.contains(&10) && without.iter().zip(&after).all(|(old, new)| old == new || *new == 10));
}

#[test]
fn adding_removing_or_reweighting_a_backend_moves_only_its_share_of_keys() {
    const KEYS: u64 = 4_000;
    for policy in Policy::ALL.into_iter().filter(|policy| policy.uses_hash()) {
        // Maglev's table trades a little disruption for even shares.
        let needless_max = if policy == Policy::Maglev { KEYS as usize / 50 } else { 0 };
        for seed in 0..12 {
            let mut rng = Rng::new(seed);
            let weight = |rng: &mut Rng| *rng.pick(&[1, 5, 100, 100, 100, 250, 1_000]).unwrap();
            let mut weights: Vec<u32> = (0..rng.between(3, 8)).map(|_| weight(&mut rng)).collect();
            weights.push(0);
            let (mut pool, last) = (pool(policy, &weights[..weights.len() - 1]), weights.len() - 1);
            let (changed, new) = [(last, weight(&mut rng)), (0, 0), (1, weight(&mut rng))][seed as usize % 3];
            let share =
                |weights: &[u32]| f64::from(weights[changed]) / f64::from(weights.iter().sum::<u32>());
            let (before, share_before) = (owners(&mut pool, keys(KEYS)), share(&weights));
            weights[changed] = new;
            match new {
                0 => pool.remove(&member(changed, 0).name),
                _ => pool.upsert(START, member(changed, new), changed),
            }
            let after = owners(&mut pool, keys(KEYS));
            let moved: Vec<_> = before.iter().zip(&after).filter(|(old, new)| old != new).collect();
            let needless = moved.iter().filter(|(old, new)| **old != changed && **new != changed).count();
            assert!(
                needless <= needless_max,
                "{policy}, seed {seed}: {needless} keys moved between the others"
            );
            let fair = (share(&weights) - share_before).abs() * KEYS as f64;
            let limit = 1.25 * fair + 20.0 + needless_max as f64;
            assert!(
                moved.len() as f64 <= limit,
                "{policy}, seed {seed}: {} keys moved, not {fair}",
                moved.len()
            );
        }
    }
}

#[test]
fn maglev_is_even_and_a_removal_moves_few_other_keys() {
    for (count, needless_max) in [(10, 0.0035), (200, 0.009)] {
        let mut pool = pool(Policy::Maglev, &vec![1; count]);
        let before = owners(&mut pool, 0..MAGLEV_SIZE);
        let mut entries = vec![0; count];
        before.iter().for_each(|owner| entries[*owner] += 1);
        assert!(entries.iter().max().unwrap() - entries.iter().min().unwrap() <= 1);
        pool.remove(&member(3, 1).name);
        let after = owners(&mut pool, 0..MAGLEV_SIZE);
        let needless = before.iter().zip(&after).filter(|(old, new)| old != new && **old != 3).count();
        assert!(needless as f64 <= needless_max * MAGLEV_SIZE as f64, "{needless} of {count} backends");
    }
}

#[test]
fn hash_tables_follow_the_weights_whatever_the_order_of_arrival() {
    for policy in [Policy::Ring, Policy::Maglev] {
        let (mut forward, mut backward) = (pool(policy, &[100, 200, 500]), pool(policy, &[]));
        for (index, weight) in [(2, 500), (1, 200), (0, 100)] {
            backward.upsert(START, member(index, weight), index);
            route(&mut backward, START, 0);
        }
        let found = owners(&mut forward, keys(8_000));
        assert_eq!(found, owners(&mut backward, keys(8_000)));
        assert!((4_600..5_400).contains(&found.iter().filter(|owner| **owner == 2).count()));
    }
}

#[test]
fn bounded_load_never_exceeds_its_bound() {
    let (mut pool, mut rng) = (pool(Policy::BoundedLoad, &[1; 8]), Rng::new(5));
    let mut open: Vec<(Ticket, usize)> = Vec::new();
    for _ in 0..5_000 {
        if rng.chance_ppm(480_000) && !open.is_empty() {
            pool.release(open.swap_remove(rng.below(open.len() as u64) as usize).0);
            continue;
        }
        let hot_key = hash(&[rng.below(3) as u8]);
        let (ticket, &index) = pool.pick(START, Query { hash: hot_key, excluded: &[] }).unwrap();
        open.push((ticket, index));
        assert!(open.iter().filter(|(_, at)| *at == index).count() <= (125 * open.len()).div_ceil(800));
    }
}

#[test]
fn the_local_zone_keeps_its_healthy_share_times_1_4() {
    for (healthy, expected) in [(10, 10_000), (8, 10_000), (5, 7_000), (0, 0)] {
        let mut pool = pool(Policy::RoundRobin, &[]);
        for index in 0..20 {
            let (local, healthy) = (index < 10, index < healthy || index >= 10);
            pool.upsert(START, Member { local, healthy, ..member(index, 1) }, index);
        }
        let local: u64 = counts(&mut pool, START, 10_000)[..10].iter().sum();
        assert!(local.abs_diff(expected) <= if healthy == 5 { 200 } else { 0 }, "{healthy}: {local}");
    }
}

#[test]
fn slow_start_raises_a_new_backends_share_gradually() {
    for policy in [Policy::Random, Policy::Maglev] {
        let config = PoolConfig { policy, slow_start: Duration::from_secs(10), ..PoolConfig::default() };
        let mut pool = configured(config, &[1; 3]);
        route(&mut pool, START, 0);
        pool.upsert(START, member(3, 1), 3);
        for (seconds, expected) in [(0, 250), (5, 1_250), (10, 2_500)] {
            let share = counts(&mut pool, at(seconds), 10_000)[3];
            assert!(share.abs_diff(expected) < 150, "{policy} at {seconds} s: {share}");
        }
    }
}

#[test]
fn every_policy_passes_over_unhealthy_and_excluded_backends() {
    for policy in Policy::ALL {
        let mut pool = pool(policy, &[1, 1, 0, 1, 1]);
        pool.upsert(START, Member { healthy: false, ..member(1, 1) }, 1);
        for hash in keys(50) {
            let (mut excluded, mut seen) = (Vec::new(), Vec::new());
            while let Some((ticket, &index)) = pool.pick(START, Query { hash, excluded: &excluded }) {
                excluded.push(ticket.backend);
                seen.push(index);
            }
            seen.sort_unstable();
            assert_eq!(seen, [0, 3, 4], "{policy}");
        }
    }
}

#[test]
fn an_outlier_gets_one_trial_a_second_and_returns_when_it_recovers() {
    let mut pool = ejecting(3);
    let only_first_fails = |index| if index == 0 { Outcome::Failure } else { Outcome::Success };
    assert_eq!(drive(&mut pool, START, 60, only_first_fails), 5);
    assert!((1..100).all(|second| drive(&mut pool, at(second), 60, only_first_fails) == 1));
    drive(&mut pool, at(100), 12, |_| Outcome::Success);
    assert_eq!(counts(&mut pool, at(100), 60)[..3], [20; 3]);
}

#[test]
fn a_backend_that_comes_and_goes_costs_one_request_each_time_under_every_policy() {
    for policy in Policy::ALL {
        let outlier = Some(OutlierConfig::default());
        let mut pool = configured(PoolConfig { policy, outlier, ..PoolConfig::default() }, &[1; 4]);
        let mut steps = (0..).zip(keys(u64::MAX));
        for is_on in [false, true, false, true, false] {
            let mut picks = [0; 4];
            for (second, hash) in steps.by_ref().take(400) {
                while let Some((probe, &index)) = pool.begin_probe(at(second)) {
                    assert_eq!(index, 3, "{policy} probes a healthy backend");
                    pool.end_probe(at(second), probe, is_on);
                }
                let (ticket, &index) = pool.pick(at(second), Query { hash, excluded: &[] }).unwrap();
                let outcome = if index == 3 && !is_on { Outcome::Unreachable } else { Outcome::Success };
                pool.report(at(second), ticket, outcome);
                pool.release(ticket);
                picks[index] += 1;
            }
            assert!(picks[..3].iter().all(|count| *count > 60), "{policy}: {picks:?}");
            assert!(if is_on { picks[3] > 60 } else { picks[3] == 1 }, "{policy}: {picks:?}");
            let stuck = Vec::from_iter(pool.stuck(pool.next_probe_at().unwrap_or(START)));
            assert_eq!(stuck.iter().any(|(_, it)| it.is_unreachable), !is_on, "{policy}");
        }
    }
}

#[test]
fn probes_follow_quickly_until_the_failure_is_confirmed() {
    let mut pool = ejecting(1);
    drive(&mut pool, START, 1, |_| Outcome::Unreachable);
    let times = [(); 6].map(|()| {
        let now = pool.next_probe_at().unwrap();
        assert!(pool.begin_probe(Time(now.0 - 1)).is_none());
        let (probe, _) = pool.begin_probe(now).unwrap();
        pool.end_probe(now, probe, false);
        now.since(START).as_millis()
    });
    assert_eq!(times, [250, 500, 750, 1_000, 2_000, 3_000]);
}

#[test]
fn probes_are_bounded_and_end_with_their_backend() {
    let mut pool = ejecting(100);
    drive(&mut pool, START, 100, |_| Outcome::Unreachable);
    assert!(pool.is_unreachable());
    let running = Vec::from_iter(std::iter::from_fn(|| pool.begin_probe(at(1)).map(|(probe, _)| probe)));
    assert_eq!((running.len(), pool.next_probe_at()), (32, None));

    for index in 0..100 {
        match index % 3 {
            0 => pool.remove(&member(index, 1).name),
            1 => pool.upsert(at(1), Member { healthy: false, ..member(index, 1) }, index),
            _ => pool.upsert(at(1), Member { duty: Duty::Maintenance, ..member(index, 1) }, index),
        }
    }
    for (number, probe) in running.into_iter().enumerate() {
        pool.end_probe(at(2), probe, number % 2 == 0);
    }
    assert_eq!((pool.next_probe_at(), pool.census(at(2)).available), (None, 0));
}

#[test]
fn a_backend_that_registers_again_is_probed_at_once_but_never_twice_at_a_time() {
    let mut pool = ejecting(1);
    drive(&mut pool, START, 1, |_| Outcome::Unreachable);
    pool.upsert(START, member(0, 1), 0);
    let (probe, _) = pool.begin_probe(START).unwrap();
    pool.upsert(START, member(0, 1), 0);
    assert!(pool.begin_probe(at(60)).is_none() && pool.is_unreachable());
    pool.end_probe(at(60), probe, true);
    assert!(!pool.is_unreachable());
}

#[test]
fn ejection_can_count_failed_connections_alone() {
    let outlier = Some(OutlierConfig { counts_errors: false, ..OutlierConfig::default() });
    let mut pool =
        configured(PoolConfig { policy: Policy::RoundRobin, outlier, ..PoolConfig::default() }, &[1; 3]);
    for (failure, expected) in [(Outcome::Failure, 20), (Outcome::Unreachable, 1)] {
        assert_eq!(
            drive(&mut pool, START, 60, |index| if index == 0 { failure } else { Outcome::Success }),
            expected
        );
    }
}

#[test]
fn cancelled_requests_eject_a_backend_only_if_it_is_silent_while_others_answer() {
    for (answering, expected) in [([false, true], 1), ([false, false], 0), ([true, true], 0)] {
        let mut pool = ejecting(2);
        let waiting: Vec<_> = (0..10)
            .map(|_| pool.pick(START, Query::default()).map(|(ticket, index)| (ticket, *index)).unwrap())
            .collect();
        drive(
            &mut pool,
            at(1),
            2,
            |index| if answering[index] { Outcome::Success } else { Outcome::Abandoned },
        );
        for (ticket, _) in waiting {
            pool.report(at(2), ticket, Outcome::Cancelled);
        }
        assert_eq!(pool.census(at(2)).ejected, expected, "{answering:?}");
    }
}

#[test]
fn a_token_finds_its_backend_while_that_is_available() {
    let mut pool = pool(Policy::RoundRobin, &[1; 3]);
    let (ticket, &index) = pool.pick(START, Query::default()).unwrap();
    assert!((0..5).all(|_| *pool.pick_token(START, ticket.token).unwrap().1 == index));
    pool.upsert(START, Member { healthy: false, ..member(index, 1) }, index);
    assert!(pool.pick_token(START, ticket.token).is_none() && pool.healthy_target(ticket.token).is_none());
}

#[test]
fn errors_eject_at_most_half_and_ejection_causes_no_outage() {
    let mut pool = ejecting(5);
    drive(&mut pool, START, 100, |_| Outcome::Failure);
    assert_eq!(pool.census(START).ejected, 2);
    drive(&mut pool, START, 100, |_| Outcome::Unreachable);
    assert_eq!(pool.census(START).ejected, 5);
    drive(&mut pool, START, 1, |_| Outcome::Success);
    assert_eq!(pool.census(START).available, 1, "a backend that answers as the last resort is restored");
}

#[test]
fn a_low_success_rate_ejects_without_failures_in_a_row() {
    let (mut pool, mut calls) = (ejecting(6), 0);
    let mut every_other_fails = |index| {
        calls += usize::from(index == 0);
        if index == 0 && calls % 2 == 0 { Outcome::Failure } else { Outcome::Success }
    };
    drive(&mut pool, START, 1_200, &mut every_other_fails);
    assert_eq!(pool.census(START).ejected, 0);
    drive(&mut pool, at(10), 1, &mut every_other_fails);
    assert_eq!(drive(&mut pool, at(10), 100, &mut every_other_fails), 0);
}

#[test]
fn a_backend_that_hangs_lags_or_fails_for_good_gets_little_at_any_latency() {
    for (seed, latency) in (0..).zip([1, 20, 200, 500].map(ms)) {
        for backends in [2, 5] {
            let experiment = Experiment { backends, requests: 2_000, latency, ejection: true, seed };
            let check = |policy, fault, share_max| {
                let share = experiment.run(policy, fault).faulty_share;
                assert!(share <= share_max, "{policy}, {fault:?}: {share} in {experiment:?}");
            };
            for policy in BY_LOAD {
                check(policy, Fault::Frozen, 0.04);
            }
            check(Policy::P2c, Fault::Slow, 0.2);
            check(Policy::P2c, Fault::Failing, 0.15);
        }
    }
}

/// By requests in flight alone, the frozen backend would get as many as the other has streams.
#[test]
fn a_frozen_backend_is_passed_over_and_reported_although_the_other_has_many_streams() {
    for policy in BY_LOAD {
        let mut pool = pool(policy, &[1]);
        for _ in 0..500 {
            let (stream, _) = pool.pick(START, Query::default()).unwrap();
            pool.report(START, stream, Outcome::Success);
        }
        pool.upsert(START, member(1, 1), 1);
        let mut hung = Vec::new();
        for (step, hash) in (1..).zip(keys(200)) {
            let now = START + ms(100 * step);
            match pool.pick(now, Query { hash, excluded: &[] }).unwrap() {
                (ticket, 1) => hung.push(ticket),
                (ticket, _) => answer(&mut pool, now + ms(5), ticket),
            }
        }
        assert!(hung.len() <= 7, "{policy}: {}", hung.len());
        assert_eq!(
            pool.stuck(at(21)).map(|(index, it)| (*index, it.requests)).collect::<Vec<_>>(),
            [(1, hung.len())]
        );
        answer(&mut pool, at(21), hung[0]);
        assert_eq!(pool.stuck(at(21)).count(), 0);
    }
}

#[test]
fn long_polls_do_not_count_against_a_healthy_backend() {
    for (policy, polls_in_ten) in
        BY_LOAD.into_iter().flat_map(|policy| [1, 5, 10].map(|polls| (policy, polls)))
    {
        let (mut pool, mut rng) = (pool(policy, &[1, 1]), Rng::new(3));
        let mut polls = std::collections::VecDeque::new();
        let mut first = 0u32;
        for (step, hash) in (0..).zip(keys(3_000)) {
            let now = START + ms(20 * step);
            if polls.front().is_some_and(|(due, _)| *due <= now) {
                answer(&mut pool, now, polls.pop_front().unwrap().1);
            }
            let (ticket, &index) = pool.pick(now, Query { hash, excluded: &[] }).unwrap();
            first += u32::from(index == 0);
            match rng.below(10) < polls_in_ten {
                true => polls.push_back((now + ms(8_000), ticket)),
                false => answer(&mut pool, now + ms(5), ticket),
            }
            assert_eq!(pool.stuck(now).count(), 0, "{policy}");
        }
        assert!(first.abs_diff(1_500) < 300, "{policy}, {polls_in_ten} polls in ten: {first}");
    }
}

#[test]
fn a_draining_backend_keeps_its_sessions_and_gets_nothing_else() {
    for policy in Policy::ALL {
        let mut pool = pool(policy, &[1; 2]);
        let (ticket, &index) = pool.pick(START, Query::default()).unwrap();
        for (duty, healthy, keeps) in
            [(Duty::Draining, true, true), (Duty::Draining, false, false), (Duty::Maintenance, true, false)]
        {
            pool.upsert(START, Member { duty, healthy, ..member(index, 1) }, index);
            assert_eq!(counts(&mut pool, START, 50)[index], 0);
            assert_eq!(pool.pick_token(START, ticket.token).is_some(), keeps);
            assert_eq!(pool.healthy_target(ticket.token).is_some(), keeps);
        }
    }
}

#[test]
fn a_panic_ignores_health_checks_but_not_maintenance() {
    let mut pool = configured(
        PoolConfig { policy: Policy::RoundRobin, panic_percent: 50, ..PoolConfig::default() },
        &[1; 4],
    );
    pool.upsert(START, Member { duty: Duty::Maintenance, healthy: false, ..member(3, 1) }, 3);
    for (index, healthy, expected) in
        [(0, false, [0, 3, 3, 0]), (1, false, [2, 2, 2, 0]), (0, true, [3, 0, 3, 0])]
    {
        pool.upsert(START, Member { healthy, ..member(index, 1) }, index);
        assert_eq!(counts(&mut pool, START, 6)[..4], expected);
    }
    [0, 2].into_iter().for_each(|index| pool.remove(&member(index, 1).name));
    assert_eq!(route(&mut pool, START, 0), 1);
}

fn answer(pool: &mut Pool<usize>, now: Time, ticket: Ticket) {
    pool.report(now, ticket, Outcome::Success);
    pool.release(ticket);
}

fn ms(count: u64) -> Duration {
    Duration::from_millis(count)
}

fn member(index: usize, weight: u32) -> Member {
    Member::new(format!("10.0.0.{index}:80"), weight)
}

fn pool(policy: Policy, weights: &[u32]) -> Pool<usize> {
    configured(PoolConfig { policy, ..PoolConfig::default() }, weights)
}

fn ejecting(count: usize) -> Pool<usize> {
    let outlier = Some(OutlierConfig::default());
    configured(PoolConfig { policy: Policy::RoundRobin, outlier, ..PoolConfig::default() }, &vec![1; count])
}

fn configured(config: PoolConfig, weights: &[u32]) -> Pool<usize> {
    let mut pool = Pool::new(config, START, Rng::new(7));
    for (index, weight) in weights.iter().enumerate() {
        pool.upsert(START, member(index, *weight), index);
    }
    pool
}

fn route(pool: &mut Pool<usize>, now: Time, hash: u64) -> usize {
    let (ticket, &index) = pool.pick(now, Query { hash, excluded: &[] }).unwrap();
    pool.release(ticket);
    index
}

/// Sends requests one after another, and returns how many failed.
fn drive(
    pool: &mut Pool<usize>,
    now: Time,
    requests: usize,
    mut outcome: impl FnMut(usize) -> Outcome,
) -> usize {
    let mut failures = 0;
    for _ in 0..requests {
        let (ticket, &index) = pool.pick(now, Query::default()).unwrap();
        let outcome = outcome(index);
        pool.report(now, ticket, outcome);
        pool.release(ticket);
        failures += usize::from(outcome != Outcome::Success);
    }
    failures
}

fn counts(pool: &mut Pool<usize>, now: Time, picks: u64) -> [u64; 20] {
    let mut counts = [0; 20];
    keys(picks).for_each(|hash| counts[route(pool, now, hash)] += 1);
    counts
}

fn owners(pool: &mut Pool<usize>, hashes: impl Iterator<Item = u64>) -> Vec<usize> {
    hashes.map(|hash| route(pool, START, hash)).collect()
}

fn keys(count: u64) -> impl Iterator<Item = u64> {
    (0..count).map(|key| hash(&key.to_le_bytes()))
}

fn at(seconds: u64) -> Time {
    START + Duration::from_secs(seconds)
}
