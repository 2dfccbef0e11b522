//! Digests by which the search recognises a state that it has visited.

/// A 128-bit digest of a few numbers; `domain` keeps digests of different things apart.
pub(crate) fn digest(domain: u64, words: &[u64]) -> u128 {
    let half = |seed: u64| {
        words.iter().fold(scramble(domain ^ seed), |state, word| {
            scramble(state.wrapping_add(0x9e37_79b9_7f4a_7c15) ^ scramble(word ^ seed.rotate_left(17)))
        })
    };
    (u128::from(half(0x243f_6a88_85a3_08d3)) << 64) | u128::from(half(0x1319_8a2e_0370_7344))
}

fn scramble(word: u64) -> u64 {
    let word = (word ^ (word >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let word = (word ^ (word >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    word ^ (word >> 31)
}
