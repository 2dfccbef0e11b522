//! Members and scores in replies.

use crate::output::Output;

pub(super) fn write_members(
    members: impl ExactSizeIterator<Item = (impl AsRef<[u8]>, f64)>,
    with_scores: bool,
    out: &mut Output,
) {
    if !with_scores {
        return out.bulks(members.map(|(member, _)| member));
    }
    out.pairs(members.len());
    for (member, score) in members {
        if out.has_overflowed() {
            continue; // formatting scores is most of the work
        }
        out.pair();
        out.bulk(member.as_ref());
        out.double(score);
    }
}
