//! Implements the driver's traits, `Protocol` and `Consensus`, once for every [`Core`](crate::Core).
//!
//! The *driver* is the I/O layer that runs the replica. The *meta record* is the durable state besides the log, such as the term and the
//! vote.
//!
//! This is a macro because of Rust's orphan rule: only the crate that defines a trait may implement it for all types that implement
//! `Core`.

use consensus::{Capabilities, Extra, FaultModel, ReadLevel, ReconfigureMode};

/// The features of every protocol that is built on [`Replica`](crate::Replica).
pub const CAPABILITIES: Capabilities = Capabilities {
    fault: FaultModel::Crash,
    reads: &[ReadLevel::Local, ReadLevel::Lease, ReadLevel::ReadIndex],
    reconfigure: &[ReconfigureMode::Joint],
    extras: &[Extra::Transfer, Extra::Priorities, Extra::Quiescence],
};

/// Implements `Protocol` and `Consensus` for a [`Core`](crate::Core).
///
/// `protocol! { Raft: "raft", Message, Meta }` gives the type, its name for `--consensus` and `--protocol`, its message type and its
/// meta record. The type must have a field `replica`, to which it will dereference. It must implement
/// [`Invariants`](crate::Invariants), and `Hash` over all state that affects its behaviour.
#[macro_export]
macro_rules! protocol {
    ($core:ident: $name:literal, $message:ty, $meta:ty) => {
        impl std::ops::Deref for $core {
            type Target = $crate::Replica;

            fn deref(&self) -> &$crate::Replica {
                &self.replica
            }
        }

        impl std::ops::DerefMut for $core {
            fn deref_mut(&mut self) -> &mut $crate::Replica {
                &mut self.replica
            }
        }

        impl consensus::Protocol for $core {
            type Config = consensus::Config;
            type Message = $message;
            type Meta = $meta;
            type Record = $crate::Record;
            type Request = consensus::Request;
            type Event = consensus::Event;
            type Membership = consensus::Membership;

            fn recover(
                config: consensus::Config,
                seed: u64,
                disk: consensus::Recovered<Self>,
                now: types::Now,
                out: &mut consensus::Out<Self>,
            ) -> Self {
                let mut core = <Self as $crate::Core>::restored(config, seed, disk, now);
                $crate::Core::end_batch(&mut core, now, out);
                core
            }

            fn step(
                &mut self,
                now: types::Now,
                input: consensus::Input<Self>,
                out: &mut consensus::Out<Self>,
            ) {
                $crate::Core::take_input(self, now, input, out);
            }

            fn flush(&mut self, now: types::Now, out: &mut consensus::Out<Self>) {
                $crate::Core::end_batch(self, now, out);
            }

            fn deadline(&self) -> Option<types::Time> {
                $crate::Core::next_deadline(self)
            }

            fn digest(&self, into: &mut types::Fingerprinter) {
                std::hash::Hash::hash(self, into);
            }

            fn check_invariants(&self) -> Result<(), types::BrokenInvariant> {
                $crate::Replica::check(self, $crate::Core::campaign(self))?;
                $crate::Invariants::check(self)
            }

            fn check_all_invariants(&self) -> Result<(), types::BrokenInvariant> {
                consensus::Protocol::check_invariants(self)?;
                $crate::Replica::scan(self)?;
                $crate::Invariants::scan(self)
            }
        }

        impl consensus::Consensus for $core {
            const NAME: &'static str = $name;
            const CAPABILITIES: consensus::Capabilities = $crate::CAPABILITIES;

            fn status(&self) -> consensus::Status {
                $crate::Replica::status(self, $crate::Core::campaign(self))
            }

            fn entry(record: &$crate::Record) -> Option<consensus::Entry> {
                (!<Self as $crate::Core>::is_blank(record)).then(|| record.entry.clone())
            }

            fn is_lazy_meta(stored: &$meta, meta: &$meta) -> bool {
                <Self as $crate::Core>::is_lazy(stored, meta)
            }

            fn needs_flush_after(&self, input: &consensus::Input<Self>) -> bool {
                type Own = $message;
                match input {
                    // `on_applied` asks for its checkpoint itself, and nothing in `end_batch` waits for the applied slot.
                    consensus::Input::Request(consensus::Request::Applied { .. }) => false,
                    consensus::Input::Durable { .. } => {
                        !self.is_sync_routine::<Self>($crate::Core::campaign(self))
                    }
                    consensus::Input::Recv { from, message: Own::Common(message) } => {
                        !self.is_late_acknowledgement(*from, message)
                    }
                    _ => true,
                }
            }

            fn is_commit_notice(message: &$message) -> bool {
                type Own = $message;
                matches!(message, Own::Common($crate::Common::Commit { .. }))
            }

            fn unapplied_entries(&self) -> Vec<consensus::Entry> {
                $crate::Replica::unapplied_entries(self)
            }

            fn credit(&self) -> u64 {
                self.proposal_credit()
            }

            fn initial_meta(incarnation: u64) -> $meta {
                let hard_state = $crate::HardState { incarnation, ..Default::default() };
                <Self as $crate::Core>::alone(types::Epoch::default(), hard_state)
            }

            fn incarnation(&self) -> u64 {
                self.stamp.incarnation
            }

            fn is_bootstrapped(&self) -> bool {
                $crate::Replica::is_bootstrapped(self)
            }

            fn diverged_at(&self) -> Option<types::Slot> {
                self.following.diverged_at
            }

            fn visit_matched(&self, visit: &mut dyn FnMut(types::NodeId, types::Slot)) {
                for (peer, progress) in self.leading.iter().flat_map(|leading| leading.progress.iter()) {
                    visit(*peer, progress.matched);
                }
            }

            fn lease_until(&self, now: types::Now) -> Option<types::Time> {
                $crate::Replica::lease_until(self, now)
            }

            fn forfeit_lease(&mut self, now: types::Now) {
                $crate::Replica::forfeit_lease(self, now);
            }
        }
    };
}
