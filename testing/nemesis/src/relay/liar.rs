//! A member that lies: what it says honestly is twisted on its way, and signed with its own key.
//!
//! The process of the member is an honest one, as everybody's. Together with this its peers meet somebody who withholds, repeats,
//! contradicts itself and boasts, in every message that the protocol has.

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use consensus::Keys;
use pbft::{Config, Message, byzantine};
use types::{NodeId, Rng, Wire};

use super::pump::HEADER_LEN;

/// Bytes of `member/key` before the secret (`docs/internals/state-format.md`).
const KEY_MAGIC_LEN: usize = 8;
/// Where a greeting says who dials.
const FROM: std::ops::Range<usize> = 20..28;
/// The kind of a frame that holds a message of the protocol.
const PROTOCOL: u8 = 0;

/// What the lies of one connection are made with.
pub(super) struct Liar {
    config: Config,
    to: u64,
    /// How many frames were not passed on as they came, by all liars.
    lies: Arc<AtomicU64>,
}

impl Liar {
    /// Lies in the name of who sent this greeting, whose secret is in the file `key`, to the `to`th node. `None` if there is no
    /// secret yet: then it is said honestly.
    pub fn new(hello: &[u8], key: &Path, to: usize, lies: Arc<AtomicU64>) -> Option<Liar> {
        let file = fs::read(key).ok()?;
        let secret: [u8; 32] = file.get(KEY_MAGIC_LEN..KEY_MAGIC_LEN + 32)?.try_into().ok()?;
        let from = NodeId(u64::from_le_bytes(hello.get(FROM)?.try_into().ok()?));
        let mut config = consensus::Config::new(from, []);
        config.keys = Keys::ed25519(secret, []).ok()?;
        Some(Liar { config: config.into(), to: to as u64, lies })
    }

    /// What arrives instead of a frame.
    pub fn tell(&self, frame: Vec<u8>, rng: &mut Rng) -> Vec<Vec<u8>> {
        let honest = frame
            .get(HEADER_LEN..)
            .and_then(|body| body.strip_prefix(&[PROTOCOL]))
            .and_then(|message| Message::from_bytes(Bytes::copy_from_slice(message)).ok());
        match honest {
            Some(message) => {
                let said = byzantine::arbitrary(rng, &self.config, self.to, message.body);
                let told: Vec<_> = said.into_iter().map(|body| framed(&Message::new(body))).collect();
                self.lies.fetch_add(u64::from(told != [frame]), Ordering::Relaxed);
                told
            }
            None => vec![frame],
        }
    }
}

fn framed(message: &Message) -> Vec<u8> {
    let mut body = vec![PROTOCOL];
    message.encode(&mut body);
    let mut frame = (body.len() as u32).to_le_bytes().to_vec();
    frame.extend(crc32c::crc32c(&body).to_le_bytes());
    frame.extend(crc32c::crc32c(&frame).to_le_bytes());
    frame.extend(body);
    frame
}

#[cfg(test)]
mod tests {
    use pbft::{Body, Status};
    use types::Slot;

    use super::*;

    #[test]
    fn a_liar_says_other_things_in_frames_that_can_be_read() {
        let directory = tempfile::tempdir().unwrap();
        let key = directory.path().join("key");
        let hello = [[0; FROM.start].as_slice(), &7u64.to_le_bytes()].concat();
        let lies = Arc::new(AtomicU64::new(0));
        assert!(Liar::new(&hello, &key, 1, lies.clone()).is_none(), "it has no secret");
        fs::write(&key, [9; 44]).unwrap();
        let liar = Liar::new(&hello, &key, 1, lies.clone()).unwrap();
        assert_eq!(liar.config.common.id, NodeId(7));

        let status = Status { view: 1, active: true, stable: Slot(2), executed: Slot(3) };
        let honest = framed(&Message::new(Body::Status(status)));
        let mut rng = Rng::new(1);
        let told: Vec<_> = (0..100).flat_map(|_| liar.tell(honest.clone(), &mut rng)).collect();
        assert!(told.contains(&honest) && told.iter().any(|frame| *frame != honest));
        assert!((1..100).contains(&lies.load(Ordering::Relaxed)));
        for frame in told {
            Message::from_bytes(Bytes::copy_from_slice(&frame[HEADER_LEN + 1..])).unwrap();
        }
    }
}
