//! Writing a whole file from front to back.

use std::io::{self, Write};

use types::ColdSort;

use crate::Row;
use crate::page::{BRANCH, BUCKET, ELEMENT_LEN, FREE_LIST, HEADER_LEN, LEAF, META, meta_page};

const PAGE_LEN: usize = 4096;

/// bbolt merges a page that a delete has shrunk with its sibling, and panics if there is none (`node.go`, `rebalance`).
const BRANCH_CHILDREN_MIN: usize = 2;

/// What the first pages say of the rest.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Layout {
    root: u64,
    pages: u64,
}

impl Layout {
    /// The length of the file, in bytes.
    pub fn file_len(&self) -> u64 {
        self.pages * PAGE_LEN as u64
    }
}

/// Writes buckets one after the other, in little memory and without going back.
///
/// The first pages tell where the last one is. So a file is written twice: first to nowhere, with any layout; then
/// with the layout that came of it.
#[derive(Debug)]
pub struct Writer<W> {
    out: W,
    next: u64,
    buckets: Vec<Row>,
}

impl<W: Write> Writer<W> {
    /// Writes the first pages.
    ///
    /// # Errors
    /// Those of `out`; likewise below.
    pub fn new(out: W, layout: Layout) -> io::Result<Writer<W>> {
        let mut writer = Writer { out, next: 0, buckets: Vec::new() };
        for transaction in [0, 1] {
            writer.page(META, 0, &meta_page(PAGE_LEN as u32, layout.root, layout.pages, transaction))?;
        }
        writer.page(FREE_LIST, 0, &[])?;
        Ok(writer)
    }

    /// Writes a bucket, whose rows must come by ascending key.
    ///
    /// # Errors
    /// Those of the rows, and those of `out`.
    pub fn bucket<E: From<io::Error>>(
        &mut self,
        name: &str,
        rows: impl IntoIterator<Item = Result<Row, E>>,
    ) -> Result<(), E> {
        let root = self.tree(rows, 0)?;
        self.buckets.push((name.into(), [root.to_le_bytes(), [0; 8]].concat()));
        Ok(())
    }

    /// Writes the bucket of buckets, and returns what the first pages must say.
    pub fn finish(mut self) -> io::Result<Layout> {
        let mut buckets = std::mem::take(&mut self.buckets);
        buckets.cold_sort();
        let root = self.tree(buckets.into_iter().map(Ok::<_, io::Error>), BUCKET)?;
        self.out.flush()?;
        Ok(Layout { root, pages: self.next })
    }

    /// Leaves first, then branches level by level, until one page is above all others: the root.
    fn tree<E: From<io::Error>>(
        &mut self,
        rows: impl IntoIterator<Item = Result<Row, E>>,
        flags: u32,
    ) -> Result<u64, E> {
        let mut level = Vec::new();
        let mut page = Draft::default();
        for row in rows {
            let (key, value) = row?;
            if !page.takes(key.len() + value.len()) {
                level.push(self.draft(LEAF, std::mem::take(&mut page))?);
            }
            let element = Element::Row { flags, key_len: key.len() as u32, value_len: value.len() as u32 };
            page.add(element, key, &value);
        }
        level.push(self.draft(LEAF, page)?);
        while level.len() > 1 {
            let mut above = Vec::new();
            let mut page = Draft::default();
            let count = level.len();
            for (index, (key, id)) in level.into_iter().enumerate() {
                // A page overflows rather than leave itself or the next one with too few children.
                let may_split = page.elements.len().min(count - index) >= BRANCH_CHILDREN_MIN;
                if may_split && !page.takes(key.len()) {
                    above.push(self.draft(BRANCH, std::mem::take(&mut page))?);
                }
                page.add(Element::Child { key_len: key.len() as u32, id }, key, &[]);
            }
            above.push(self.draft(BRANCH, page)?);
            level = above;
        }
        Ok(level[0].1)
    }

    /// Returns the page's first key and its number.
    fn draft(&mut self, kind: u16, page: Draft) -> io::Result<(Vec<u8>, u64)> {
        let id = self.next;
        self.page(kind, page.elements.len() as u16, &page.body())?;
        Ok((page.first_key, id))
    }

    fn page(&mut self, kind: u16, count: u16, body: &[u8]) -> io::Result<()> {
        let pages = (HEADER_LEN + body.len()).div_ceil(PAGE_LEN);
        let mut bytes = Vec::with_capacity(pages * PAGE_LEN);
        bytes.extend(self.next.to_le_bytes());
        bytes.extend([kind, count].map(u16::to_le_bytes).concat());
        bytes.extend((pages as u32 - 1).to_le_bytes());
        bytes.extend(body);
        bytes.resize(pages * PAGE_LEN, 0);
        self.next += pages as u64;
        self.out.write_all(&bytes)
    }
}

/// A page whose rows are being gathered.
#[derive(Default)]
struct Draft {
    first_key: Vec<u8>,
    /// Each with where its bytes begin.
    elements: Vec<(Element, usize)>,
    bytes: Vec<u8>,
}

enum Element {
    Row { flags: u32, key_len: u32, value_len: u32 },
    Child { key_len: u32, id: u64 },
}

impl Draft {
    /// Whether there is room for one more row. A row that is larger than a page gets one of its own.
    fn takes(&self, len: usize) -> bool {
        let used = HEADER_LEN + (self.elements.len() + 1) * ELEMENT_LEN + self.bytes.len();
        self.elements.is_empty() || used + len <= PAGE_LEN
    }

    fn add(&mut self, element: Element, key: Vec<u8>, value: &[u8]) {
        self.elements.push((element, self.bytes.len()));
        self.bytes.extend(&key);
        self.bytes.extend(value);
        if self.elements.len() == 1 {
            self.first_key = key;
        }
    }

    fn body(&self) -> Vec<u8> {
        let mut body = Vec::with_capacity(self.elements.len() * ELEMENT_LEN + self.bytes.len());
        for (index, (element, begin)) in self.elements.iter().enumerate() {
            // Places count from the element that names them.
            let place = ((self.elements.len() - index) * ELEMENT_LEN + begin) as u32;
            match *element {
                Element::Row { flags, key_len, value_len } => {
                    body.extend([flags, place, key_len, value_len].map(u32::to_le_bytes).concat());
                }
                Element::Child { key_len, id } => {
                    body.extend([place, key_len].map(u32::to_le_bytes).concat());
                    body.extend(id.to_le_bytes());
                }
            }
        }
        body.extend(&self.bytes);
        body
    }
}
