//! What the fuzz target reaches of the decoders.

use std::fmt::Debug;

use bytes::BytesMut;

use crate::binary::Binary;
use crate::command::{Command, Protocol};
use crate::text::Text;

/// Decodes `data` in both protocols, with and without a login.
///
/// # Panics
/// If the commands depend on how the input is split.
pub fn decode(data: &[u8]) {
    check::<Text>(data);
    check::<Binary>(data);
}

fn check<P: Protocol<Format: Debug + PartialEq>>(data: &[u8]) {
    for needs_login in [false, true] {
        assert_eq!(commands::<P>(data, data.len().max(1), needs_login), commands::<P>(data, 3, needs_login));
    }
}

/// The commands in `data` if it arrives `chunk_len` bytes at a time.
pub(crate) fn commands<P: Protocol>(
    data: &[u8],
    chunk_len: usize,
    needs_login: bool,
) -> Vec<Command<P::Format>> {
    let (mut protocol, mut input, mut commands) = (P::default(), BytesMut::new(), Vec::new());
    for chunk in data.chunks(chunk_len) {
        input.extend_from_slice(chunk);
        while protocol.decode(&mut input, needs_login, &mut commands) {
            if matches!(commands.last(), Some(Command::Close)) {
                return commands;
            }
        }
    }
    commands
}
