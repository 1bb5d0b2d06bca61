//! Writes a database file from rows that come in order, in one pass and in bounded memory.
//!
//! ```text
//! page 0, 1   meta pages, written last: both say the same, the second is the newer
//! page 2      the list of free pages: none
//! page 3 …    each bucket's leaves as they fill, a branch whenever one is full, its root last;
//!             then the root bucket, whose rows name the others
//! ```
//!
//! Invariants: keys of a bucket rise; a branch has two children at least, as bbolt splits them; all
//! that is held is one page of each level of the tree. The file is whole once
//! [`BboltWriter::finish`] returns; before, its meta pages are zeros, which no reader takes for a
//! database.

use std::io::{Seek, SeekFrom, Write};

use crate::error::BboltError;
use crate::page::{
    BRANCH, BUCKET_BYTES, BUCKET_ROW, ELEMENT_BYTES, FREELIST, HEADER_BYTES, Header, LEAF, Meta,
};

/// *Units*: bytes. etcd's machines have such pages; the file says so, and any machine reads it.
const PAGE_BYTES: usize = 4096;
/// bbolt's own bound of a key. *Units*: bytes.
const KEY_BYTES_MAX: usize = 32_768;
/// *Units*: bytes; a row that does not fit into what the reader takes is not written either.
const VALUE_BYTES_MAX: usize = (crate::reader::PAGE_BYTES_MAX as usize) / 2;
/// A branch keeps so many children back when it is written, so that the next one has two as well.
const KEPT_BACK: usize = 2;

const FREELIST_PAGE: u64 = 2;
const FIRST_PAGE: u64 = 3;

/// A database file in the making.
#[derive(Debug)]
pub struct BboltWriter<W> {
    file: W,
    next_page: u64,
    /// The finished buckets: name and root page.
    buckets: Vec<(Vec<u8>, u64)>,
    /// The page being put together.
    page: Vec<u8>,
}

impl<W: Write + Seek> BboltWriter<W> {
    /// Begins a file, at the start of `file`.
    pub fn new(mut file: W) -> Result<Self, BboltError> {
        file.seek(SeekFrom::Start(0))?;
        file.write_all(&[0; PAGE_BYTES * FREELIST_PAGE as usize])?;
        let freelist = Header { id: FREELIST_PAGE, flags: FREELIST, count: 0, overflow: 0 };
        let mut page = freelist.encode().to_vec();
        page.resize(PAGE_BYTES, 0);
        file.write_all(&page)?;
        Ok(Self { file, next_page: FIRST_PAGE, buckets: Vec::new(), page })
    }

    /// Begins a bucket. Buckets may come in any order, each name once.
    pub fn bucket(&mut self, name: &[u8]) -> Result<BucketWriter<'_, W>, BboltError> {
        if self.buckets.iter().any(|(other, _)| other == name) {
            return Err(BboltError::Unwritable(format!("bucket {:?} twice", name.escape_ascii())));
        }
        Ok(BucketWriter { name: name.to_vec(), tree: Tree::default(), writer: self })
    }

    /// A bucket with all its rows, which must be sorted by key.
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

    /// Appends a page with the first `count` items of a level, as many pages long as it takes.
    /// Returns its number.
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
            item.element(position, &mut self.page);
            // The next element begins later, its bytes after these.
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
    /// Adds a row. *Errors*: its key is not above the last one, or key or value are too long.
    pub fn row(&mut self, key: &[u8], value: &[u8]) -> Result<(), BboltError> {
        self.tree.row(self.writer, 0, key, value)
    }

    /// Writes what is left of the bucket.
    pub fn finish(self) -> Result<(), BboltError> {
        let root = self.tree.finish(self.writer)?;
        self.writer.buckets.push((self.name, root));
        Ok(())
    }
}

/// An element of a page. Its bytes are in [`TreeLevel::texts`].
#[derive(Debug, Clone, Copy)]
struct Item {
    kind: ItemKind,
    key_bytes: usize,
    /// 0 for a child.
    value_bytes: usize,
}

#[derive(Debug, Clone, Copy)]
enum ItemKind {
    Row { flags: u32 },
    Child { page: u64 },
}

impl Item {
    /// *Units*: bytes of key and value.
    fn text_bytes(&self) -> usize {
        self.key_bytes + self.value_bytes
    }

    fn element(&self, position: u32, page: &mut Vec<u8>) {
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

/// A page in the making.
#[derive(Debug, Default)]
struct TreeLevel {
    items: Vec<Item>,
    /// Keys and values of all items, in their order.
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

    /// How many items make a page, if there is more than one page's: all but the last item or,
    /// where `kept_back` are to stay, all but those.
    fn full_page(&self, kept_back: usize) -> Option<usize> {
        let bytes = HEADER_BYTES + self.items.len() * ELEMENT_BYTES + self.texts.len();
        let enough = bytes > PAGE_BYTES && self.items.len() >= 2 * kept_back;
        enough.then(|| self.items.len() - kept_back)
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
    /// The key of the last row; empty before the first.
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
        let refused = |what: &str| {
            let shown: String = key.escape_ascii().to_string().chars().take(64).collect();
            Err(BboltError::Unwritable(format!("row {shown:?} {what}")))
        };
        if key.is_empty() || key.len() > KEY_BYTES_MAX || value.len() > VALUE_BYTES_MAX {
            return refused("has an empty or too long key, or too long a value");
        }
        if key <= &self.last[..] {
            return refused("is out of order");
        }
        self.last.clear();
        self.last.extend_from_slice(key);
        self.leaf.push(ItemKind::Row { flags }, key, value);
        if let Some(count) = self.leaf.full_page(1) {
            let id = writer.page(LEAF, &self.leaf, count)?;
            name_child(&mut self.branches, writer, 0, self.leaf.first_key(), id)?;
            self.leaf.remove_first(count);
        }
        Ok(())
    }

    /// Writes what is held, from the leaf up. Returns the root's page.
    fn finish<W: Write + Seek>(mut self, writer: &mut BboltWriter<W>) -> Result<u64, BboltError> {
        let mut last = writer.page(LEAF, &self.leaf, self.leaf.items.len())?;
        let mut key = self.leaf.first_key().to_vec();
        let mut level = 0;
        while level < self.branches.len() {
            name_child(&mut self.branches, writer, level, &key, last)?;
            let branch = &self.branches[level];
            key = branch.first_key().to_vec();
            last = writer.page(BRANCH, branch, branch.items.len())?;
            level += 1;
        }
        Ok(last)
    }
}

/// Names a finished page in the branches above it.
fn name_child<W: Write + Seek>(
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
        name_child(branches, writer, level + 1, &key, id)?;
    }
    Ok(())
}
