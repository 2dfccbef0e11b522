//! How a call is answered: by this replica alone, or so that a BFT client can compare the replies of several.
//!
//! Such a client draws a nonce for each call, sends the call to one replica as `ordered`, and to others as `recall`. The metadata key is
//! [`KEY`]; its values are `ordered NONCE` and `recall NONCE`, with the nonce in hexadecimal. Without the nonce, the reply to an earlier,
//! identical call could be taken for this one's.

use http::HeaderMap;
use tonic::Status;
use tonic::metadata::MetadataMap;

/// The metadata key.
pub const KEY: &str = "althing-manner";

/// How a replica answers a call.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ReplyMode {
    /// As etcd does: reads are answered by this replica.
    #[default]
    Local,
    /// Everything goes through the log, reads too, with this nonce: then each replica could have answered the same.
    Ordered(u128),
    /// Executes nothing: returns the reply to the call that another replica has ordered with this nonce.
    Recall(u128),
}

impl ReplyMode {
    /// Writes this mode into a call's metadata.
    pub fn write(self, metadata: &mut MetadataMap) {
        let text = match self {
            ReplyMode::Local => return,
            ReplyMode::Ordered(nonce) => format!("ordered {nonce:x}"),
            ReplyMode::Recall(nonce) => format!("recall {nonce:x}"),
        };
        if let Ok(value) = text.parse() {
            metadata.insert(KEY, value);
        }
    }

    /// Distinguishes the call from identical ones.
    pub fn nonce(self) -> Option<u128> {
        match self {
            ReplyMode::Local => None,
            ReplyMode::Ordered(nonce) | ReplyMode::Recall(nonce) => Some(nonce),
        }
    }

    /// Reads the mode from a call's headers.
    ///
    /// # Errors
    /// `InvalidArgument` if the mode is unknown.
    pub fn read(headers: &HeaderMap) -> Result<ReplyMode, Status> {
        let Some(value) = headers.get(KEY) else { return Ok(ReplyMode::Local) };
        let words = value.to_str().ok().and_then(|text| text.split_once(' '));
        let asked = words.and_then(|(mode, nonce)| {
            let nonce = u128::from_str_radix(nonce, 16).ok()?;
            match mode {
                "ordered" => Some(ReplyMode::Ordered(nonce)),
                "recall" => Some(ReplyMode::Recall(nonce)),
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
        for mode in
            [ReplyMode::Local, ReplyMode::Ordered(0), ReplyMode::Ordered(u128::MAX), ReplyMode::Recall(17)]
        {
            let mut metadata = MetadataMap::new();
            mode.write(&mut metadata);
            assert_eq!(ReplyMode::read(&metadata.into_headers()).unwrap(), mode);
        }
    }

    #[test]
    fn what_does_not_exist_is_refused_and_not_done() {
        for text in ["", "ordered", "recall refused", "recall 1 2", "forget 17"] {
            let headers = HeaderMap::from_iter([(KEY.parse().unwrap(), text.parse().unwrap())]);
            assert!(ReplyMode::read(&headers).is_err(), "{text}");
        }
    }
}
