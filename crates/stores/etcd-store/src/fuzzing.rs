//! Fuzzing entry points for the lease requests between peers.

use bytes::Bytes;
use types::fuzzing::one_form;

use crate::Holder;
use crate::leases::{LeaseAnswer, LeaseQuestion};

/// Questions about leases, and their answers, have one form.
///
/// # Panics
/// As said.
pub fn lease_talk(data: &[u8]) {
    one_form::<LeaseQuestion>(data);
    one_form::<LeaseAnswer>(data);
    one_form::<Holder>(data);
    LeaseAnswer::times(Bytes::copy_from_slice(data)).ok();
}
