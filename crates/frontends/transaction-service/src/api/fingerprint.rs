//! Tells a repeated request from another one with the same id.

use serde::Serialize;
use sha2::{Digest, Sha256};
use transaction_contract::decimal::Decimal;
use transaction_contract::operation::{Action, Operation};
use transaction_contract::raw_json::Json;
use transaction_contract::xid::hex;

use crate::rows;

/// The first part of a fingerprint, for which numbers are doubles.
pub fn of_request(request: &impl Serialize) -> String {
    hex(&Sha256::digest(rows::encode(request))[..12])
}

/// The second part: a digest of every digit.
pub fn of_numbers(operations: &[Operation]) -> String {
    let values = operations.iter().flat_map(|operation| match &operation.action {
        Action::Sql(statement) => &statement.params[..],
        Action::Call(payload) => std::slice::from_ref(payload),
        Action::Key(_) | Action::Publish(_) => &[],
    });
    // Sorted, because the order of an object's fields does not matter.
    let sorted = |value: &Json| {
        let mut numbers: Vec<_> = value.numbers().iter().map(|number| Decimal::parse(number)).collect();
        numbers.sort();
        numbers
    };
    of_request(&values.map(sorted).collect::<Vec<_>>())
}

/// Either may be cut short: old records lack the second part, and an id's row keeps only the first digits.
pub fn matches(first: Option<&str>, second: Option<&str>) -> bool {
    first.zip(second).is_some_and(|(first, second)| first.starts_with(second) || second.starts_with(first))
}
