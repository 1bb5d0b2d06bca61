//! Writes a database file from sorted entries, in one pass and in bounded memory.
//!
//! ```text
//! page 0, 1   meta pages, written last: same contents, but the second is newer
//! page 2      the freelist, which is empty
//! page 3 …    each bucket's leaves and branches as they fill up, its root last;
//!             then the root bucket, whose entries point to the other buckets
//! ```
//!
//! Invariants: the keys of a bucket ascend; a branch has at least two children, as in bbolt; only
//! one page per tree level is kept in memory. The file is complete once [`BboltWriter::finish`]
//! returns. Until then its meta pages are zeros, so no reader accepts it as a database.

use std::io::{Seek, SeekFrom, Write};

use crate::error::BboltError;
use crate::page::{
    BRANCH, BUCKET_BYTES, BUCKET_ROW, ELEMENT_BYTES, FREELIST, HEADER_BYTES, Header, LEAF, Meta,
};

/// The page size, which is the usual one on machines that run etcd. The file records it, so any
/// machine can read the file. *Units*: bytes.
const PAGE_BYTES: usize = 4096;
/// bbolt's maximum key size. *Units*: bytes.
const KEY_BYTES_MAX: usize = 32_768;
/// The maximum value size, chosen so that the reader accepts every entry that is written. *Units*:
/// bytes.
const VALUE_BYTES_MAX: usize = (crate::reader::PAGE_BYTES_MAX as usize) / 2;
/// The number of children held back when a branch is written, so that the next branch also has at
/// least two.
const KEPT_BACK: usize = 2;

const FREELIST_PAGE: u64 = 2;
const FIRST_PAGE: u64 = 3;

/// A writer for a new database file.
#[derive(Debug)]
pub struct BboltWriter<W> {
    file: W,
    next_page: u64,
    /// The name and root page of each finished bucket.
    buckets: Vec<(Vec<u8>, u64)>,
    /// The buffer for the page being encoded.
    page: Vec<u8>,
}

impl<W: Write + Seek> BboltWriter<W> {
    /// Starts a new database at the beginning of `file`.
    pub fn new(mut file: W) -> Result<Self, BboltError> {
        file.seek(SeekFrom::Start(0))?;
        file.write_all(&[0; PAGE_BYTES * FREELIST_PAGE as usize])?;
        let freelist = Header { id: FREELIST_PAGE, flags: FREELIST, count: 0, overflow: 0 };
        let mut page = freelist.encode().to_vec();
        page.resize(PAGE_BYTES, 0);
        file.write_all(&page)?;
        Ok(Self { file, next_page: FIRST_PAGE, buckets: Vec::new(), page })
    }

    /// Starts a bucket. Buckets may be written in any order, but each name only once.
    pub fn bucket(&mut self, name: &[u8]) -> Result<BucketWriter<'_, W>, BboltError> {
        if self.buckets.iter().any(|(other, _)| other == name) {
            return Err(BboltError::Unwritable(format!("bucket {:?} twice", name.escape_ascii())));
        }
        Ok(BucketWriter { name: name.to_vec(), tree: Tree::default(), writer: self })
    }

    /// Writes a bucket with all its entries, which must be sorted by key.
    pub fn whole_bucket<K: AsRef<[u8]>, V: AsRef<[u8]>>(
        &mut self,
        name: &[u8],
        rows: impl IntoIterator<Item = (K, V)>,
    ) -> Result<(), BboltError> {
        let mut bucket = self.bucket(name)?;
        for (key, value) in rows {
            bucket.row(key.as_ref(), value.as_ref())?;
        }
        bucket.finish()
    }

    /// Writes the root bucket and the meta pages. Returns the file and its length in bytes.
    ///
    /// *Durability*: none; the caller syncs.
    pub fn finish(mut self) -> Result<(W, u64), BboltError> {
        let mut buckets = std::mem::take(&mut self.buckets);
        buckets.sort();
        let mut tree = Tree::default();
        for (name, root) in buckets {
            let mut value = [0; BUCKET_BYTES];
            value[..8].copy_from_slice(&root.to_le_bytes());
            tree.row(&mut self, BUCKET_ROW, &name, &value)?;
        }
        let root = tree.finish(&mut self)?;
        for id in 0..2 {
            let meta = Meta {
                page_bytes: PAGE_BYTES as u32,
                root,
                freelist: FREELIST_PAGE,
                pages: self.next_page,
                transaction: id,
            };
            self.file.seek(SeekFrom::Start(id * PAGE_BYTES as u64))?;
            self.file.write_all(&meta.encode(id))?;
        }
        self.file.flush()?;
        Ok((self.file, self.next_page * PAGE_BYTES as u64))
    }

    /// Appends a page with the first `count` items of a level, with overflow pages if needed.
    /// Returns its page ID.
    fn page(&mut self, flags: u16, level: &TreeLevel, count: usize) -> Result<u64, BboltError> {
        let items = &level.items[..count];
        let texts = &level.texts[..items.iter().map(Item::text_bytes).sum()];
        let bytes = HEADER_BYTES + items.len() * ELEMENT_BYTES + texts.len();
        let pages = bytes.div_ceil(PAGE_BYTES);
        let unwritable = |_| BboltError::Unwritable("a page is too long".to_owned());
        let header = Header {
            id: self.next_page,
            flags,
            count: u16::try_from(items.len()).map_err(unwritable)?,
            overflow: u32::try_from(pages - 1).map_err(unwritable)?,
        };
        self.page.clear();
        self.page.extend_from_slice(&header.encode());
        let mut at = items.len() * ELEMENT_BYTES;
        for item in items {
            let position = u32::try_from(at).map_err(unwritable)?;
            item.encode_element(position, &mut self.page);
            // Positions are relative to each element: the next element is one element further on,
            // and its data follows this item's data.
            at = at + item.text_bytes() - ELEMENT_BYTES;
        }
        self.page.extend_from_slice(texts);
        self.page.resize(pages * PAGE_BYTES, 0);
        self.file.write_all(&self.page)?;
        self.next_page += pages as u64;
        Ok(header.id)
    }
}

/// A bucket being written. If it is not finished, the file is unreadable.
#[derive(Debug)]
pub struct BucketWriter<'a, W> {
    name: Vec<u8>,
    tree: Tree,
    writer: &'a mut BboltWriter<W>,
}

impl<W: Write + Seek> BucketWriter<'_, W> {
    /// Adds an entry. *Errors*: its key is not greater than the previous key, or the key or value
    /// is too long.
    pub fn row(&mut self, key: &[u8], value: &[u8]) -> Result<(), BboltError> {
        self.tree.row(self.writer, 0, key, value)
    }

    /// Writes the remaining pages of the bucket.
    pub fn finish(self) -> Result<(), BboltError> {
        let root = self.tree.finish(self.writer)?;
        self.writer.buckets.push((self.name, root));
        Ok(())
    }
}

/// An element of a page. Its key and value are in [`TreeLevel::texts`].
#[derive(Debug, Clone, Copy)]
struct Item {
    kind: ItemKind,
    key_bytes: usize,
    /// The length of the value. It is 0 for a child pointer.
    value_bytes: usize,
}

#[derive(Debug, Clone, Copy)]
enum ItemKind {
    Row { flags: u32 },
    Child { page: u64 },
}

impl Item {
    /// Returns the combined size of the key and value. *Units*: bytes.
    fn text_bytes(&self) -> usize {
        self.key_bytes + self.value_bytes
    }

    fn encode_element(&self, position: u32, page: &mut Vec<u8>) {
        let length = |bytes: usize| (bytes as u32).to_le_bytes();
        match self.kind {
            ItemKind::Row { flags } => {
                page.extend_from_slice(&flags.to_le_bytes());
                page.extend_from_slice(&position.to_le_bytes());
                page.extend_from_slice(&length(self.key_bytes));
                page.extend_from_slice(&length(self.value_bytes));
            }
            ItemKind::Child { page: child } => {
                page.extend_from_slice(&position.to_le_bytes());
                page.extend_from_slice(&length(self.key_bytes));
                page.extend_from_slice(&child.to_le_bytes());
            }
        }
    }
}

/// The unwritten page at one level of the tree.
#[derive(Debug, Default)]
struct TreeLevel {
    items: Vec<Item>,
    /// The concatenated keys and values of all items, in order.
    texts: Vec<u8>,
}

impl TreeLevel {
    fn push(&mut self, kind: ItemKind, key: &[u8], value: &[u8]) {
        self.items.push(Item { kind, key_bytes: key.len(), value_bytes: value.len() });
        self.texts.extend_from_slice(key);
        self.texts.extend_from_slice(value);
    }

    fn first_key(&self) -> &[u8] {
        self.items.first().map_or(&[], |item| &self.texts[..item.key_bytes])
    }

    /// Returns how many items to write as a page if the level exceeds one page: all except the last
    /// `kept_back`.
    fn full_page(&self, kept_back: usize) -> Option<usize> {
        let bytes = HEADER_BYTES + self.items.len() * ELEMENT_BYTES + self.texts.len();
        let enough = bytes > PAGE_BYTES && self.items.len() >= 2 * kept_back;
        enough.then(|| self.items.len() - kept_back)
    }

    /// Returns whether more than an eighth of a page with all items but the last would be padding.
    /// Large rows then share a page that overflows, as they do in bbolt.
    fn wastes_space(&self) -> bool {
        let last = self.items.last().map_or(0, |item| ELEMENT_BYTES + item.text_bytes());
        let bytes = HEADER_BYTES + self.items.len() * ELEMENT_BYTES + self.texts.len() - last;
        last < 16 * PAGE_BYTES && 8 * bytes < 7 * bytes.next_multiple_of(PAGE_BYTES)
    }

    fn remove_first(&mut self, count: usize) {
        let bytes = self.items.drain(..count).map(|item| item.text_bytes()).sum::<usize>();
        self.texts.drain(..bytes);
    }
}

/// The leaves and branches of one bucket.
#[derive(Debug, Default)]
struct Tree {
    leaf: TreeLevel,
    branches: Vec<TreeLevel>,
    /// The key of the last entry. It is empty before the first entry.
    last: Vec<u8>,
}

impl Tree {
    fn row<W: Write + Seek>(
        &mut self,
        writer: &mut BboltWriter<W>,
        flags: u32,
        key: &[u8],
        value: &[u8],
    ) -> Result<(), BboltError> {
        let reject = |what: &str| {
            let excerpt: String = key.escape_ascii().to_string().chars().take(64).collect();
            Err(BboltError::Unwritable(format!("row {excerpt:?} {what}")))
        };
        if key.is_empty() || key.len() > KEY_BYTES_MAX || value.len() > VALUE_BYTES_MAX {
            return reject("has an empty or too long key, or too long a value");
        }
        if key <= &self.last[..] {
            return reject("is out of order");
        }
        self.last.clear();
        self.last.extend_from_slice(key);
        self.leaf.push(ItemKind::Row { flags }, key, value);
        if let Some(count) = self.leaf.full_page(1).filter(|_| !self.leaf.wastes_space()) {
            let id = writer.page(LEAF, &self.leaf, count)?;
            add_child(&mut self.branches, writer, 0, self.leaf.first_key(), id)?;
            self.leaf.remove_first(count);
        }
        Ok(())
    }

    /// Writes the buffered pages from the leaf upwards, and returns the ID of the root page.
    fn finish<W: Write + Seek>(mut self, writer: &mut BboltWriter<W>) -> Result<u64, BboltError> {
        let mut last = writer.page(LEAF, &self.leaf, self.leaf.items.len())?;
        let mut key = self.leaf.first_key().to_vec();
        let mut level = 0;
        while level < self.branches.len() {
            add_child(&mut self.branches, writer, level, &key, last)?;
            let branch = &self.branches[level];
            key = branch.first_key().to_vec();
            last = writer.page(BRANCH, branch, branch.items.len())?;
            level += 1;
        }
        Ok(last)
    }
}

/// Adds a finished page as a child of the branch above it, and writes that branch if it is full.
fn add_child<W: Write + Seek>(
    branches: &mut Vec<TreeLevel>,
    writer: &mut BboltWriter<W>,
    level: usize,
    key: &[u8],
    page: u64,
) -> Result<(), BboltError> {
    if level == branches.len() {
        branches.push(TreeLevel::default());
    }
    let branch = &mut branches[level];
    branch.push(ItemKind::Child { page }, key, &[]);
    if let Some(count) = branch.full_page(KEPT_BACK) {
        let id = writer.page(BRANCH, branch, count)?;
        let key = branch.first_key().to_vec();
        branch.remove_first(count);
        add_child(branches, writer, level + 1, &key, id)?;
    }
    Ok(())
}
