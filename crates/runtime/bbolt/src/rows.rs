//! Going through a tree of pages from left to right.

use crate::BboltError;
use crate::page::{Element, Page, Pages};

/// A key and its value.
pub type Row = (Vec<u8>, Vec<u8>);

/// The rows of one bucket: keys and values, by ascending key.
#[derive(Debug)]
pub struct Rows<'d> {
    pages: &'d Pages,
    /// From the root down to a leaf, each with the element that comes next.
    path: Vec<(Page, usize)>,
    /// Pages that may still be read: a damaged tree may run in a circle.
    pages_left: u64,
    wants_buckets: bool,
    /// The key returned last. Pages have no checksums, so key order is one of the few signs of damage.
    last_key: Option<Vec<u8>>,
}

impl<'d> Rows<'d> {
    /// Those of the bucket whose tree begins at a page.
    pub(crate) fn pairs(pages: &'d Pages, root: u64) -> Result<Rows<'d>, BboltError> {
        Ok(Rows::of(pages, pages.read(root)?))
    }

    /// The buckets in there, instead of the pairs.
    pub(crate) fn buckets(pages: &'d Pages, root: u64) -> Result<Rows<'d>, BboltError> {
        Ok(Rows { wants_buckets: true, ..Rows::pairs(pages, root)? })
    }

    pub(crate) fn of(pages: &'d Pages, root: Page) -> Rows<'d> {
        Rows { path: vec![(root, 0)], ..Rows::none(pages) }
    }

    pub(crate) fn none(pages: &'d Pages) -> Rows<'d> {
        Rows { pages, path: Vec::new(), pages_left: pages.count(), wants_buckets: false, last_key: None }
    }

    fn child(&mut self, id: u64) -> Result<(), BboltError> {
        let circle = BboltError::Damaged { page: id, what: "it is reached more than once" };
        self.pages_left = self.pages_left.checked_sub(1).ok_or(circle)?;
        self.path.push((self.pages.read(id)?, 0));
        Ok(())
    }

    fn advance(&mut self) -> Result<Option<Row>, BboltError> {
        while let Some((page, next)) = self.path.last_mut() {
            if *next == page.count() {
                self.path.pop();
                continue;
            }
            *next += 1;
            let (key, value) = match page.element(*next - 1) {
                Element::Child(id) => {
                    self.child(id)?;
                    continue;
                }
                Element::Pair(key, value) if !self.wants_buckets => (key, value),
                Element::Bucket(key, value) if self.wants_buckets => (key, value),
                Element::Pair(..) | Element::Bucket(..) => continue,
            };
            if self.last_key.replace(key.to_vec()).is_some_and(|last| last[..] >= *key) {
                return Err(BboltError::Damaged { page: page.id(), what: "its keys are out of order" });
            }
            return Ok(Some((key.to_vec(), value.to_vec())));
        }
        Ok(None)
    }
}

impl Iterator for Rows<'_> {
    type Item = Result<Row, BboltError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.advance().inspect_err(|_| self.path.clear()).transpose()
    }
}
