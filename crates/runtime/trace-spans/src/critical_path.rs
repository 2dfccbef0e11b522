//! The critical path of a tree of spans, as in Uber's CRISP.
//!
//! Walk back from a span's end. Enter the child that finished last; from its start, go on to the sibling that finished last before
//! that. The gaps are the span's own time. Children are clipped to their parent first, because clocks differ.

use std::cmp::Reverse;

use types::ColdSort;

/// A child still comes before a sibling if one part in this many of it overlaps the sibling. With more, they ran side by side.
const OVERLAP_ONE_IN: u64 = 10;

/// A span of the tree.
pub(crate) struct Node {
    pub(crate) start: u64,
    pub(crate) end: u64,
    /// Indexes of the children that it may have waited for.
    pub(crate) children: Vec<usize>,
}

/// A stretch of time that belongs to one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Piece {
    pub(crate) node: usize,
    pub(crate) start: u64,
    pub(crate) end: u64,
}

/// Disjoint pieces in time order that add up to the duration of `root`. It does not recurse, since a sender chooses the depth.
pub(crate) fn critical_path(nodes: &[Node], root: usize) -> Vec<Piece> {
    let mut path = Vec::new();
    let mut to_walk = vec![Piece { node: root, start: nodes[root].start, end: nodes[root].end }];
    while let Some(span) = to_walk.pop() {
        let mut cursor = span.end;
        for child in clipped_children(nodes, span) {
            if child.end.saturating_sub(cursor) <= (child.end - child.start) / OVERLAP_ONE_IN {
                let child = Piece { end: child.end.min(cursor), ..child };
                path.push(Piece { start: child.end, end: cursor, ..span });
                to_walk.push(child);
                cursor = child.start;
            }
        }
        path.push(Piece { end: cursor, ..span });
    }
    path.retain(|piece| piece.start < piece.end);
    path.sort_unstable_by_key(|piece| piece.start);
    path
}

/// The one that finished last comes first; of two that finished together, the longer.
fn clipped_children(nodes: &[Node], span: Piece) -> Vec<Piece> {
    let clip = |&node: &usize| Piece {
        node,
        start: nodes[node].start.max(span.start),
        end: nodes[node].end.min(span.end),
    };
    let mut children: Vec<Piece> = nodes[span.node].children.iter().map(clip).collect();
    children.retain(|child| child.start < child.end);
    children.cold_sort_by_key(|child| (Reverse(child.end), child.start));
    children
}
