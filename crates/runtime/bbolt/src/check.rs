//! A structural check of a written file: what bbolt relies on when it *changes* a tree, and a reader never notices.
//!
//! - Every page is used exactly once: as a meta page, as the empty free list, or in one tree.
//! - A branch has at least two children, and names each by exactly its first key.
//! - Only a root leaf is empty, all leaves of a tree are equally deep, and keys ascend.
//!
//! It parses pages itself, so that a mistake shared by our reader and writer cannot hide.
//!
//! # Source
//! `go.etcd.io/bbolt`: `Tx.Check`, and the assertions of `node.go` (`rebalance`, `del`, `spill`).

use crate::page::{BRANCH, BUCKET, FREE_LIST, LEAF, META, fnv1a};

const PAGE_LEN: usize = 4096;

/// Returns the first rule that the file breaks.
pub(crate) fn check(file: &[u8]) -> Result<(), String> {
    let mut walk = Walk { file, used: vec![false; file.len() / PAGE_LEN] };
    let (root, free_list) = walk.meta(0)?;
    require(walk.meta(1)? == (root, free_list), "the meta pages differ".into())?;
    let page = walk.claim(free_list)?;
    require(kind_and_count(page) == (FREE_LIST, 0), format!("page {free_list} is no empty free list"))?;
    walk.subtree(root)?;
    walk.used.iter().position(|used| !used).map_or(Ok(()), |id| Err(format!("page {id} is never used")))
}

struct Walk<'f> {
    file: &'f [u8],
    used: Vec<bool>,
}

/// What lies below a page.
#[derive(Default)]
struct Subtree<'f> {
    keys: Vec<&'f [u8]>,
    height: usize,
}

impl<'f> Walk<'f> {
    /// Returns the root page and the free list's.
    fn meta(&mut self, id: usize) -> Result<(usize, usize), String> {
        let page = self.claim(id)?;
        let (body, checksum) = (&page[16..72], &page[72..80]);
        require(checksum == fnv1a(body).to_le_bytes(), format!("meta page {id} has the wrong checksum"))?;
        require(kind_and_count(page).0 == META, format!("page {id} is no meta page"))?;
        let file_len = number(&body[8..12]) * number(&body[40..48]);
        require(file_len == self.file.len(), format!("meta page {id} misstates the length"))?;
        Ok((number(&body[16..24]), number(&body[32..40])))
    }

    /// Marks a page and its overflow pages as used, and returns their bytes.
    fn claim(&mut self, id: usize) -> Result<&'f [u8], String> {
        let beyond = || format!("page {id} lies beyond the end");
        let header = self.file.get(id * PAGE_LEN..id * PAGE_LEN + 16).ok_or_else(beyond)?;
        require(number(&header[..8]) == id, format!("page {id} has another id"))?;
        let end = id + 1 + number(&header[12..]);
        for used in self.used.get_mut(id..end).ok_or_else(beyond)? {
            require(!std::mem::replace(used, true), format!("page {id} is used twice"))?;
        }
        Ok(&self.file[id * PAGE_LEN..end * PAGE_LEN])
    }

    fn subtree(&mut self, id: usize) -> Result<Subtree<'f>, String> {
        let page = self.claim(id)?;
        let (kind, count) = kind_and_count(page);
        let elements = (0..count).map(|index| &page[16 + 16 * index..]);
        let subtree = match kind {
            LEAF => self.leaf(id, elements)?,
            BRANCH if count < 2 => return Err(format!("branch {id} has fewer than two children")),
            BRANCH => self.branch(id, elements)?,
            _ => return Err(format!("page {id} is neither a branch nor a leaf")),
        };
        let ascends = subtree.keys.is_sorted_by(|one, next| one < next);
        require(ascends, format!("the keys below page {id} are out of order"))?;
        Ok(subtree)
    }

    /// Each element is given with the rest of its page, since its offset counts from the element.
    fn leaf(&mut self, id: usize, elements: impl Iterator<Item = &'f [u8]>) -> Result<Subtree<'f>, String> {
        let mut leaf = Subtree::default();
        for element in elements {
            let [flags, offset, key_len, value_len] = [0, 4, 8, 12].map(|at| number(&element[at..at + 4]));
            let (key, value) = payload(id, element, offset, key_len + value_len)?.split_at(key_len);
            if flags == BUCKET as usize {
                self.subtree(number(&value[..8]))?;
            }
            leaf.keys.push(key);
        }
        Ok(leaf)
    }

    fn branch(&mut self, id: usize, elements: impl Iterator<Item = &'f [u8]>) -> Result<Subtree<'f>, String> {
        let mut branch = Subtree::default();
        for element in elements {
            let key = payload(id, element, number(&element[..4]), number(&element[4..8]))?;
            let child = number(&element[8..16]);
            let Subtree { keys, height } = self.subtree(child)?;
            let first = keys.first().ok_or(format!("leaf {child} is empty"))?;
            require(*first == key, format!("branch {id} misnames the first key of page {child}"))?;
            require([0, height + 1].contains(&branch.height), format!("branch {id} is unbalanced"))?;
            branch.height = height + 1;
            branch.keys.extend(keys);
        }
        Ok(branch)
    }
}

fn payload(id: usize, element: &[u8], offset: usize, len: usize) -> Result<&[u8], String> {
    element.get(offset..offset + len).ok_or(format!("an element of page {id} lies outside of it"))
}

fn kind_and_count(page: &[u8]) -> (u16, usize) {
    (number(&page[8..10]) as u16, number(&page[10..12]))
}

/// Little-endian, of any width.
fn number(bytes: &[u8]) -> usize {
    bytes.iter().rev().fold(0, |number, byte| number << 8 | usize::from(*byte))
}

fn require(holds: bool, fault: String) -> Result<(), String> {
    if holds { Ok(()) } else { Err(fault) }
}
