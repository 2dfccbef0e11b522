//! The addresses of one backend. Those of a name are used in turn, and looked up again while it is in use.

use std::net::SocketAddr;
use std::time::Duration;

use types::Time;

const RESOLVE_EVERY: Duration = Duration::from_secs(5);
/// How long an address that took no connection is passed over.
const FAILURE_PAUSE: Duration = Duration::from_secs(30);

#[derive(Default)]
pub(super) struct Addresses {
    /// Each with the time until which it is passed over.
    known: Vec<(SocketAddr, Time)>,
    /// `None` for a backend that is given by its address.
    resolve_at: Option<Time>,
    turn: usize,
}

impl Addresses {
    /// `None` asks the caller to resolve the name. Other callers get the old addresses meanwhile.
    pub(super) fn choose(&mut self, now: Time) -> Option<SocketAddr> {
        if self.resolve_at.is_some_and(|at| at <= now) {
            self.resolve_at = Some(now + RESOLVE_EVERY);
            return None;
        }
        let count = self.known.len();
        let order = (1..=count).map(|step| (self.turn + step) % count);
        self.turn = order.min_by_key(|index| self.known[*index].1.max(now))?;
        Some(self.known[self.turn].0)
    }

    /// All addresses: `first`, and then the others, those that have failed last.
    pub(super) fn candidates(&self, first: Option<SocketAddr>) -> Vec<SocketAddr> {
        let mut all = self.known.clone();
        all.sort_by_key(|(address, paused_until)| (Some(*address) != first, *paused_until));
        all.into_iter().map(|(address, _)| address).collect()
    }

    pub(super) fn replace(&mut self, now: Time, mut found: Vec<SocketAddr>, is_name: bool) {
        self.known.retain(|(address, _)| found.contains(address));
        found.retain(|new| self.known.iter().all(|(address, _)| address != new));
        self.known.extend(found.into_iter().map(|address| (address, Time::default())));
        self.resolve_at = is_name.then(|| now + RESOLVE_EVERY);
    }

    pub(super) fn report(&mut self, now: Time, address: SocketAddr, is_reachable: bool) {
        if let Some((_, paused_until)) = self.known.iter_mut().find(|(known, _)| *known == address) {
            *paused_until = if is_reachable { Time::default() } else { now + FAILURE_PAUSE };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_names_addresses_take_turns_until_they_fail_or_the_name_moves() {
        let [a, b, c] = [1, 2, 3].map(|last| SocketAddr::from(([127, 0, 0, last], 80)));
        let (mut addresses, start) = (Addresses::default(), Time(1));
        let two = |addresses: &mut Addresses, now| [addresses.choose(now), addresses.choose(now)];
        assert_eq!(addresses.choose(start), None);
        addresses.replace(start, vec![a, b], true);
        assert_eq!(two(&mut addresses, start), [Some(b), Some(a)]);
        addresses.report(start, a, false);
        assert_eq!(two(&mut addresses, start), [Some(b); 2]);
        let later = start + RESOLVE_EVERY;
        assert_eq!(two(&mut addresses, later), [None, Some(b)]);
        addresses.replace(later, vec![c], true);
        assert_eq!(two(&mut addresses, later), [Some(c); 2]);
    }
}
