//! What is usual for each user: where it connects from, and how many different keys it reads in a minute.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv6Addr};

use serde::{Deserialize, Serialize};

use super::tallies::WINDOW_MS;
use crate::event::Evidence;
use crate::metric::Cause;

/// Users that have a profile. The one that has been idle for longest goes first.
const USERS_MAX: usize = 1024;
/// Users that the peers are asked about at once.
const ASKED_MAX: usize = 64;
/// A user with this many addresses has no usual ones, and further addresses are not reported.
const ADDRESSES_MAX: usize = 32;
/// Addresses that appear this soon after a user's first are learnt without an event: the replicas of a service start together.
const LEARNING_MS: u64 = 60_000;
/// A sweep reads at least this many different keys in a minute,
const SWEEP_KEYS_MIN: f64 = 1000.0;
/// and this many times more than the user has before.
const SWEEP_FACTOR: f64 = 4.0;
/// A user's record of keys fades to about a third in this time.
const PEAK_FADES_MS: f64 = 14.0 * 86_400_000.0;
/// Bits of the sketch of keys.
const SKETCH_BITS: usize = 4096;

/// A profile as one member tells it to another.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct SharedProfile {
    user: String,
    /// How long the user has been known. The members' clocks may differ.
    age_ms: u64,
    networks: BTreeSet<IpAddr>,
    keys_peak: f64,
}

#[derive(Debug, Default)]
pub(super) struct Profiles(BTreeMap<String, Profile>);

#[derive(Debug)]
struct Profile {
    first_seen_ms: u64,
    last_seen_ms: u64,
    networks: BTreeSet<IpAddr>,
    /// Addresses outside `networks` that wait to be judged, and when each appeared.
    new_addresses: BTreeMap<IpAddr, u64>,
    /// The most keys of any earlier window.
    keys_peak: f64,
    window: Option<Box<Window>>,
}

/// Counts the different keys of one minute, by linear counting (Whang, Vander-Zanden and Taylor, 1990).
#[derive(Debug)]
struct Window {
    began_ms: u64,
    bits: [u64; SKETCH_BITS / 64],
    clear_bits: usize,
    keys: f64,
    /// Where the latest read came from.
    address: IpAddr,
    is_reported: bool,
}

/// An IPv6 host changes the second half of its address at will.
pub(super) fn network(address: IpAddr) -> IpAddr {
    match address {
        IpAddr::V4(_) => address,
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
    }
}

impl Profiles {
    pub(super) fn authenticated(&mut self, now_ms: u64, address: IpAddr, user: &str) {
        let profile = self.of(now_ms, user);
        let has_room = profile.networks.len() + profile.new_addresses.len() < ADDRESSES_MAX;
        if has_room && !profile.networks.contains(&network(address)) {
            profile.new_addresses.entry(address).or_insert(now_ms);
        }
    }

    /// Returns evidence if the keys add to a sweep that has been reported.
    pub(super) fn read(
        &mut self,
        now_ms: u64,
        address: IpAddr,
        user: &str,
        hash: u64,
        keys: u64,
    ) -> Option<Evidence> {
        let profile = self.of(now_ms, user);
        if let Some(ended) = profile.window.take_if(|window| now_ms.abs_diff(window.began_ms) >= WINDOW_MS) {
            let faded = profile.keys_peak / (1.0 + now_ms.abs_diff(ended.began_ms) as f64 / PEAK_FADES_MS);
            profile.keys_peak = faded.max(ended.keys);
        }
        let window = profile.window.get_or_insert_with(|| Box::new(Window::new(now_ms, address)));
        let added = window.add(address, hash, keys);
        (window.is_reported && added > 0.0).then(|| evidence(user, address, added as u64, None))
    }

    pub(super) fn users_in_doubt(&self) -> Vec<String> {
        let in_doubt =
            self.0.iter().filter(|(_, profile)| !profile.new_addresses.is_empty() || profile.is_sweeping());
        in_doubt.take(ASKED_MAX).map(|(user, _)| user.clone()).collect()
    }

    pub(super) fn share(&self, now_ms: u64, user: &str) -> Option<SharedProfile> {
        let profile = self.0.get(user)?;
        // A window is folded into the peak only by the next read, which may have gone to another member.
        let ended = profile.window.as_ref().filter(|window| now_ms.abs_diff(window.began_ms) >= WINDOW_MS);
        Some(SharedProfile {
            user: user.to_owned(),
            age_ms: now_ms.saturating_sub(profile.first_seen_ms),
            networks: profile.networks.clone(),
            keys_peak: profile.keys_peak.max(ended.map_or(0.0, |window| window.keys)),
        })
    }

    pub(super) fn merge(&mut self, now_ms: u64, shared: &SharedProfile) {
        let Some(profile) = self.0.get_mut(&shared.user) else { return };
        profile.first_seen_ms = profile.first_seen_ms.min(now_ms.saturating_sub(shared.age_ms));
        profile.keys_peak = profile.keys_peak.max(shared.keys_peak);
        for network in &shared.networks {
            if profile.networks.len() < ADDRESSES_MAX {
                profile.networks.insert(*network);
            }
        }
    }

    /// Learns what was in doubt about a user, and returns what is unusual of it.
    pub(super) fn judge(&mut self, user: &str) -> Vec<(Cause, Evidence)> {
        let Some(profile) = self.0.get_mut(user) else { return Vec::new() };
        let mut unusual = Vec::new();
        let usual: Vec<_> = profile.networks.iter().take(4).map(IpAddr::to_string).collect();
        for (address, seen_ms) in std::mem::take(&mut profile.new_addresses) {
            let is_new = profile.networks.len() < ADDRESSES_MAX && profile.networks.insert(network(address));
            if is_new && !usual.is_empty() && seen_ms.saturating_sub(profile.first_seen_ms) >= LEARNING_MS {
                let detail = format!("earlier addresses include {}", usual.join(", "));
                unusual.push((Cause::NewAddress, evidence(user, address, 1, Some(detail))));
            }
        }
        if profile.is_sweeping()
            && let Some(window) = &mut profile.window
        {
            window.is_reported = true;
            let detail = format!("at most {:.0} keys a minute before", profile.keys_peak);
            unusual.push((Cause::KeySweep, evidence(user, window.address, window.keys as u64, Some(detail))));
        }
        unusual
    }

    fn of(&mut self, now_ms: u64, user: &str) -> &mut Profile {
        if self.0.len() >= USERS_MAX && !self.0.contains_key(user) {
            let idlest = self.0.iter().min_by_key(|(_, profile)| profile.last_seen_ms);
            if let Some(idlest) = idlest.map(|(user, _)| user.clone()) {
                self.0.remove(&idlest);
            }
        }
        let profile = self.0.entry(user.to_owned()).or_insert_with(|| Profile::new(now_ms));
        profile.last_seen_ms = now_ms;
        profile
    }
}

impl Profile {
    fn new(now_ms: u64) -> Profile {
        Profile {
            first_seen_ms: now_ms,
            last_seen_ms: now_ms,
            networks: BTreeSet::new(),
            new_addresses: BTreeMap::new(),
            keys_peak: 0.0,
            window: None,
        }
    }

    /// Whether the current window holds a sweep that has not been reported.
    fn is_sweeping(&self) -> bool {
        let threshold = SWEEP_KEYS_MIN.max(self.keys_peak * SWEEP_FACTOR);
        self.window.as_ref().is_some_and(|window| !window.is_reported && window.keys >= threshold)
    }
}

impl Window {
    fn new(began_ms: u64, address: IpAddr) -> Window {
        Window {
            began_ms,
            bits: [0; SKETCH_BITS / 64],
            clear_bits: SKETCH_BITS,
            keys: 0.0,
            address,
            is_reported: false,
        }
    }

    /// Returns by how much the count has grown.
    fn add(&mut self, address: IpAddr, hash: u64, keys: u64) -> f64 {
        let index = (hash % SKETCH_BITS as u64) as usize;
        let (word, bit) = (&mut self.bits[index / 64], 1 << (index % 64));
        if *word & bit != 0 {
            return 0.0;
        }
        *word |= bit;
        // A new hash finds a clear bit only with this chance, so one that does stands for those that do not.
        let chance = self.clear_bits as f64 / SKETCH_BITS as f64;
        self.clear_bits -= 1;
        self.address = address;
        self.keys += keys as f64 / chance;
        keys as f64 / chance
    }
}

fn evidence(user: &str, address: IpAddr, count: u64, detail: Option<String>) -> Evidence {
    Evidence {
        count,
        users: [user.to_owned()].into(),
        addresses: [address].into(),
        details: detail.into_iter().collect(),
        ..Evidence::default()
    }
}
