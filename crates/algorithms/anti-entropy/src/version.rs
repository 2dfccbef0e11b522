//! Dots and version vectors.

use types::{Reader, Wire, WireError, wire_fields};

/// The id under which one node writes one key.
///
/// It is drawn at random and stored in the node's row for that key, so it ends with the row: after a wipe, a hand-over or the
/// removal of a tombstone the node takes a new one. An id that outlived its row would issue a dot twice, or claim to have
/// seen earlier writes that the node no longer holds.
pub(crate) type ReplicaId = u64;

/// Names one write to a key: the `counter`th under this replica id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Dot {
    pub replica: ReplicaId,
    pub counter: u64,
}

wire_fields! { Dot { replica, counter } }

/// The writes to a key that have been seen: for each replica id, all up to a counter.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct VersionVector {
    /// Sorted by replica id.
    latest: Vec<Dot>,
}

impl VersionVector {
    pub fn counter(&self, replica: ReplicaId) -> u64 {
        self.position(replica).map_or(0, |index| self.latest[index].counter)
    }

    pub fn dots(&self) -> &[Dot] {
        &self.latest
    }

    pub fn covers(&self, dot: Dot) -> bool {
        dot.counter <= self.counter(dot.replica)
    }

    #[cfg(development)]
    pub fn covers_all(&self, other: &VersionVector) -> bool {
        other.latest.iter().all(|dot| self.covers(*dot))
    }

    pub fn add(&mut self, dot: Dot) {
        match self.position(dot.replica) {
            Ok(index) => self.latest[index] = self.latest[index].max(dot),
            Err(index) => self.latest.insert(index, dot),
        }
    }

    pub fn merge(&mut self, other: &VersionVector) {
        other.latest.iter().for_each(|dot| self.add(*dot));
    }

    /// The length of the wire form.
    pub fn size(&self) -> usize {
        4 + 16 * self.latest.len()
    }

    fn position(&self, replica: ReplicaId) -> Result<usize, usize> {
        self.latest.binary_search_by_key(&replica, |dot| dot.replica)
    }
}

impl Wire for VersionVector {
    fn encode(&self, out: &mut Vec<u8>) {
        self.latest.encode(out);
    }

    fn decode(input: &mut Reader) -> Result<Self, WireError> {
        let latest = Vec::<Dot>::decode(input)?;
        if !latest.is_sorted_by(|a, b| a.replica < b.replica) || latest.iter().any(|dot| dot.counter == 0) {
            return Err(WireError::Range { what: "version vector" });
        }
        Ok(VersionVector { latest })
    }
}
