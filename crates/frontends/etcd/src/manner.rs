//! How a call wants to be answered: by this replica alone, or so that the answers of several can be compared.
//!
//! A client that believes no single replica draws a nonce for each call, sends the call to one of them as `ordered`, and the same
//! call to others as `recall`. The metadata key is [`KEY`]; its values are `ordered NONCE` and `recall NONCE`, in hexadecimal
//! digits. Without a nonce, what came of an earlier call of the same words would pass for an answer: one from the past.

use http::HeaderMap;
use tonic::Status;
use tonic::metadata::MetadataMap;

/// The metadata key.
pub const KEY: &str = "althing-manner";

/// See the module's description.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Manner {
    /// As etcd does: reads are answered by this replica.
    #[default]
    Usual,
    /// Everything goes through the log, reads too, with this nonce: then each replica could have answered the same.
    Ordered(u128),
    /// Nothing is done: what came of the call that another replica has ordered with this nonce?
    Recalled(u128),
}

impl Manner {
    /// Asks for it in a call's metadata.
    pub fn write(self, metadata: &mut MetadataMap) {
        let text = match self {
            Manner::Usual => return,
            Manner::Ordered(nonce) => format!("ordered {nonce:x}"),
            Manner::Recalled(nonce) => format!("recall {nonce:x}"),
        };
        if let Ok(value) = text.parse() {
            metadata.insert(KEY, value);
        }
    }

    /// Tells the call from any other of the same words.
    pub(crate) fn nonce(self) -> Option<u128> {
        match self {
            Manner::Usual => None,
            Manner::Ordered(nonce) | Manner::Recalled(nonce) => Some(nonce),
        }
    }

    /// What a call's headers ask for.
    ///
    /// # Errors
    /// `InvalidArgument` if they ask for what does not exist.
    pub(crate) fn read(headers: &HeaderMap) -> Result<Manner, Status> {
        let Some(value) = headers.get(KEY) else { return Ok(Manner::Usual) };
        let words = value.to_str().ok().and_then(|text| text.split_once(' '));
        let asked = words.and_then(|(manner, nonce)| {
            let nonce = u128::from_str_radix(nonce, 16).ok()?;
            match manner {
                "ordered" => Some(Manner::Ordered(nonce)),
                "recall" => Some(Manner::Recalled(nonce)),
                _ => None,
            }
        });
        asked.ok_or_else(|| {
            Status::invalid_argument(format!(
                "{KEY} is {value:?}; it can be `ordered NONCE` or `recall NONCE`"
            ))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_written_is_read() {
        for manner in [Manner::Usual, Manner::Ordered(0), Manner::Ordered(u128::MAX), Manner::Recalled(17)] {
            let mut metadata = MetadataMap::new();
            manner.write(&mut metadata);
            assert_eq!(Manner::read(&metadata.into_headers()).unwrap(), manner);
        }
    }

    #[test]
    fn what_does_not_exist_is_refused_and_not_done() {
        for text in ["", "ordered", "recall refused", "recall 1 2", "forget 17"] {
            let headers = HeaderMap::from_iter([(KEY.parse().unwrap(), text.parse().unwrap())]);
            assert!(Manner::read(&headers).is_err(), "{text}");
        }
    }
}
