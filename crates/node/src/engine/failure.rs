//! The LSM tree's errors, as ours.

use std::error::Error;
use std::io;

use storage::EngineError;

pub(super) fn failed<E: Into<fjall::Error>>(operation: &'static str) -> impl Fn(E) -> EngineError {
    move |error| EngineError { operation, reason: in_words(&error.into()) }
}

/// The tree's errors are written for its programmers; an operator needs what the system said.
fn in_words(error: &fjall::Error) -> String {
    let mut causes = std::iter::successors(Some(error as &(dyn Error + 'static)), |&cause| cause.source());
    match causes.find_map(|cause| cause.downcast_ref::<io::Error>()) {
        Some(system) if system.kind() == io::ErrorKind::StorageFull => format!("the disk is full: {system}"),
        Some(system) => system.to_string(),
        None => error.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_disk_is_named_in_the_words_of_the_system() {
        let error = fjall::Error::from(io::Error::from_raw_os_error(28));
        assert_eq!(in_words(&error), "the disk is full: No space left on device (os error 28)");
        assert!(in_words(&fjall::Error::Poisoned).contains("Poisoned"));
    }
}
