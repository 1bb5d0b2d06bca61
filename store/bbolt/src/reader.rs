//! Reads a database file, which may be corrupt but must not be written meanwhile.
//!
//! Invariants: a traversal reads each page at most once, so that a cycle ends it; a page is never
//! longer than [`PAGE_BYTES_MAX`] and a tree never deeper than [`DEPTH_MAX`], so that memory is
//! bounded; keys ascend within a bucket, as bbolt's own check requires. A violation is an error
//! that names the page.

use crate::error::BboltError;
use crate::page::{
    self, BRANCH, BUCKET_BYTES, FREELIST, HEADER_BYTES, Header, LEAF, META_PAGE_BYTES, Meta,
    MetaError, NO_FREELIST,
};
use crate::pages::Pages;
use crate::source::ByteSource;

/// The maximum size of a page including its overflow pages, which also limits the size of an entry.
/// *Units*: bytes.
pub const PAGE_BYTES_MAX: u64 = 256 << 20;
/// The maximum depth of a tree. 64 levels with two children each would need more pages than a file
/// can have.
pub const DEPTH_MAX: usize = 64;

/// The offsets at which the second meta page may start, tried when the first is invalid. *Units*:
/// bytes.
pub(crate) const SECOND_META: [u64; 8] = [512, 1024, 2048, 4096, 8192, 16_384, 32_768, 65_536];

/// A bbolt file, opened for reading.
#[derive(Debug)]
pub struct Database<S> {
    source: S,
    pub(crate) meta: Meta,
}

/// A bucket, stored either as its own tree or inline in its parent's entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Bucket(Root);

#[derive(Debug, Clone, PartialEq, Eq)]
enum Root {
    Page(u64),
    Inline(Vec<u8>),
}

/// The value of a key in a bucket.
#[derive(Debug)]
pub enum BucketValue<'a> {
    /// A plain byte value.
    Value(&'a [u8]),
    /// A nested bucket.
    Bucket(Bucket),
}

/// A visitor that receives a bucket's entries in key order. It can stop the traversal by returning
/// an error.
pub type VisitRow<'a, E> = &'a mut dyn FnMut(&[u8], BucketValue<'_>) -> Result<(), E>;

impl<S: ByteSource> Database<S> {
    /// Opens a database, using the newer of its valid meta pages.
    ///
    /// *Errors*: neither meta page is valid, or the file is shorter than the meta page states.
    pub fn open(source: S) -> Result<Self, BboltError> {
        let length = source.length()?;
        let first = meta_at(&source, 0, length)?;
        let second = match &first {
            Ok(meta) => meta_at(&source, u64::from(meta.page_bytes), length)?.ok(),
            Err(_) => second_meta(&source, length)?,
        };
        let meta = match (first, second) {
            (Ok(first), Some(second)) if second.transaction > first.transaction => second,
            (Ok(meta), _) | (Err(_), Some(meta)) => meta,
            (Err(reason), None) => return Err(BboltError::NotADatabase(reason.to_string())),
        };
        let needed = u128::from(meta.pages) * u128::from(meta.page_bytes);
        if needed > u128::from(length) {
            return Err(BboltError::NotADatabase(format!(
                "it is cut off: {length} bytes instead of {needed}"
            )));
        }
        Ok(Self { source, meta })
    }

    /// Returns the total size of all pages in use, which is the size that a copy of the file needs.
    /// *Units*: bytes.
    pub fn bytes(&self) -> u64 {
        self.meta.pages.saturating_mul(u64::from(self.meta.page_bytes))
    }

    /// Returns the root bucket, which contains all other buckets.
    pub fn root(&self) -> Bucket {
        Bucket(Root::Page(self.meta.root))
    }

    /// Returns the top-level bucket with this name, if there is one.
    pub fn bucket(&self, name: &[u8]) -> Result<Option<Bucket>, BboltError> {
        let mut found = None;
        self.rows(&self.root(), &mut |key, row| {
            if let (true, BucketValue::Bucket(bucket)) = (key == name, row) {
                found = Some(bucket);
            }
            Ok::<_, BboltError>(())
        })?;
        Ok(found)
    }

    /// Visits the entries of a bucket in key order.
    ///
    /// *Errors*: a damaged page, after the preceding entries were visited; and errors of the
    /// visitor.
    pub fn rows<E: From<BboltError>>(
        &self,
        bucket: &Bucket,
        visit: VisitRow<'_, E>,
    ) -> Result<(), E> {
        self.rows_once(bucket, &mut Pages::new(self.meta.pages), visit)
    }

    /// Like [`Database::rows`], but records the visited pages in `seen`, so that a page shared
    /// between buckets is an error.
    pub(crate) fn rows_once<E: From<BboltError>>(
        &self,
        bucket: &Bucket,
        seen: &mut Pages,
        visit: VisitRow<'_, E>,
    ) -> Result<(), E> {
        match &bucket.0 {
            Root::Page(id) => {
                let mut walk = Walk { database: self, seen, last: None, visit };
                walk.subtree(*id, &[], None, 0)
            }
            Root::Inline(page) => {
                let header = inline_header(page)
                    .ok_or_else(|| BboltError::damaged(0, "an inline bucket is not a leaf page"))?;
                let mut walk = Walk { database: self, seen, last: None, visit };
                walk.leaf(0, page, header.count, &[], None)
            }
        }
    }

    /// Returns the pages on the freelist, or `None` if the file stores no freelist.
    pub(crate) fn freelist(&self, seen: &mut Pages) -> Result<Option<Vec<u64>>, BboltError> {
        let id = self.meta.freelist;
        if id == NO_FREELIST {
            return Ok(None);
        }
        let (header, page) = self.page(id, seen)?;
        if header.flags != FREELIST {
            return Err(BboltError::damaged(id, "is not a list of free pages"));
        }
        // Compat: a count of 65,535 means that the real count is the first number in the page.
        let long = header.count == u16::MAX;
        let mut numbers =
            page[HEADER_BYTES..].as_chunks::<8>().0.iter().map(|n| page::u64_at(n, 0));
        let count = match long {
            true => numbers.next(),
            false => Some(u64::from(header.count)),
        };
        match count.and_then(|count| usize::try_from(count).ok()) {
            Some(count) if count <= numbers.len() => Ok(Some(numbers.take(count).collect())),
            _ => Err(BboltError::damaged(id, "lists more free pages than fit into it")),
        }
    }

    /// Reads a page with its overflow pages. Fails if any of them was already read.
    fn page(&self, id: u64, seen: &mut Pages) -> Result<(Header, Vec<u8>), BboltError> {
        if id < 2 || id >= self.meta.pages {
            let what = format!("is outside the valid page range 2..{}", self.meta.pages);
            return Err(BboltError::damaged(id, what));
        }
        let page_bytes = u64::from(self.meta.page_bytes);
        let mut start = [0; HEADER_BYTES];
        self.source.read_at(id * page_bytes, &mut start)?;
        let header = Header::decode(&start);
        if header.id != id {
            return Err(BboltError::damaged(id, format!("has the page ID {}", header.id)));
        }
        let pages = u64::from(header.overflow) + 1;
        let bytes = pages * page_bytes;
        if pages > self.meta.pages - id || bytes > PAGE_BYTES_MAX {
            return Err(BboltError::damaged(id, format!("claims to be {bytes} bytes long")));
        }
        for part in id..id + pages {
            if !seen.insert(part) {
                return Err(BboltError::damaged(part, "is referred to twice"));
            }
        }
        let mut page = vec![0; usize::try_from(bytes).expect("a page is at most 256 MiB")];
        self.source.read_at(id * page_bytes, &mut page)?;
        Ok((header, page))
    }
}

fn meta_at(
    source: &impl ByteSource,
    offset: u64,
    length: u64,
) -> Result<Result<Meta, MetaError>, BboltError> {
    if length.saturating_sub(offset) < META_PAGE_BYTES as u64 {
        return Ok(Err(MetaError::FileTooShort(length)));
    }
    let mut page = [0; META_PAGE_BYTES];
    source.read_at(offset, &mut page)?;
    Ok(Meta::decode(&page))
}

/// Searches for the second meta page when the first cannot provide its offset.
fn second_meta(source: &impl ByteSource, length: u64) -> Result<Option<Meta>, BboltError> {
    for offset in SECOND_META {
        if let Ok(meta) = meta_at(source, offset, length)?
            && u64::from(meta.page_bytes) == offset
        {
            return Ok(Some(meta));
        }
    }
    Ok(None)
}

fn inline_header(page: &[u8]) -> Option<Header> {
    let header = Header::decode(page.first_chunk()?);
    (header.flags == LEAF && header.overflow == 0).then_some(header)
}

/// The state of a traversal of one bucket.
struct Walk<'a, S, E> {
    database: &'a Database<S>,
    seen: &'a mut Pages,
    /// The previously visited key.
    last: Option<Vec<u8>>,
    visit: VisitRow<'a, E>,
}

impl<S: ByteSource, E: From<BboltError>> Walk<'_, S, E> {
    /// Visits the subtree of a page, whose keys must be at least `from` and less than `to`.
    fn subtree(&mut self, id: u64, from: &[u8], to: Option<&[u8]>, depth: usize) -> Result<(), E> {
        if depth >= DEPTH_MAX {
            return Err(BboltError::damaged(id, "lies too deep").into());
        }
        let (header, page) = self.database.page(id, self.seen)?;
        match header.flags {
            LEAF => self.leaf(id, &page, header.count, from, to),
            BRANCH => self.branch(id, &page, header.count, (from, to), depth),
            flags => {
                let what = format!("is of kind {flags:#x}, neither branch nor leaf");
                Err(BboltError::damaged(id, what).into())
            }
        }
    }

    fn branch(
        &mut self,
        id: u64,
        page: &[u8],
        count: u16,
        (from, to): (&[u8], Option<&[u8]>),
        depth: usize,
    ) -> Result<(), E> {
        let child = |index: usize| {
            let what = || BboltError::damaged(id, format!("child {index} extends past its end"));
            page::branch_child(page, index).ok_or_else(what)
        };
        let count = usize::from(count);
        if count == 0 {
            return Err(BboltError::damaged(id, "is a branch without children").into());
        }
        let mut taken = page::elements_end(count);
        for index in 0..count {
            let this = child(index)?;
            let end = match index + 1 < count {
                true => Some(child(index + 1)?.key),
                false => to,
            };
            if this.key < from || end.is_some_and(|end| end <= this.key) {
                let what = format!("child {index} is out of order");
                return Err(BboltError::damaged(id, what).into());
            }
            if this.place.start < taken {
                let what = format!("child {index} overlaps another");
                return Err(BboltError::damaged(id, what).into());
            }
            taken = this.place.end;
            self.subtree(this.page, this.key, end, depth + 1)?;
        }
        Ok(())
    }

    fn leaf(
        &mut self,
        id: u64,
        page: &[u8],
        count: u16,
        from: &[u8],
        to: Option<&[u8]>,
    ) -> Result<(), E> {
        let mut taken = page::elements_end(usize::from(count));
        for index in 0..usize::from(count) {
            let damaged = |what: &str| BboltError::damaged(id, format!("row {index} {what}"));
            let row = page::leaf_row(page, index);
            let row = row.ok_or_else(|| damaged("extends past its end"))?;
            let ascends = self.last.as_ref().is_none_or(|last| last.as_slice() < row.key);
            if !ascends || row.key < from || to.is_some_and(|to| to <= row.key) {
                return Err(damaged("is out of order").into());
            }
            // Reject overlapping entries, which would let a small page expand into an unbounded
            // amount of data.
            if row.place.start < taken {
                return Err(damaged("overlaps another").into());
            }
            taken = row.place.end;
            let last = self.last.get_or_insert_default();
            last.clear();
            last.extend_from_slice(row.key);
            match row.is_bucket {
                false => (self.visit)(row.key, BucketValue::Value(row.value))?,
                true => {
                    let bucket = bucket(row.value).ok_or_else(|| damaged("is no bucket"))?;
                    (self.visit)(row.key, BucketValue::Bucket(bucket))?;
                }
            }
        }
        Ok(())
    }
}

fn bucket(value: &[u8]) -> Option<Bucket> {
    let (head, page) = value.split_first_chunk::<BUCKET_BYTES>()?;
    Some(Bucket(match page::u64_at(head, 0) {
        0 => Root::Inline(page.to_vec()),
        id => Root::Page(id),
    }))
}
