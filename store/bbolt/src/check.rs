//! Checks the consistency of a whole file, as `bbolt check` does.
//!
//! Invariants checked: every page in use belongs to exactly one bucket, to the freelist or to the
//! two meta pages, and is not also free; every free page is listed once, if the file has a
//! freelist; keys are in ascending order.

use crate::error::BboltError;
use crate::pages::Pages;
use crate::reader::{Bucket, BucketValue, Database};
use crate::source::ByteSource;

/// The maximum nesting depth of buckets. etcd's buckets are all at the top level.
const NESTED_MAX: usize = 16;

impl<S: ByteSource> Database<S> {
    /// Reads every page and checks that the pages are consistent with each other.
    ///
    /// *Errors*: the first inconsistency found. *Units*: needs one bit of memory per page.
    pub fn check(&self) -> Result<(), BboltError> {
        let mut seen = Pages::new(self.meta.pages);
        for meta in 0..2 {
            seen.insert(meta);
        }
        let free = self.freelist(&mut seen)?;
        for page in free.iter().flatten() {
            if !seen.insert(*page) {
                return Err(BboltError::damaged(*page, "is listed as free, but is not free"));
            }
        }
        self.check_bucket(&self.root(), &mut seen, 0)?;
        match seen.first_missing() {
            Some(page) if free.is_some() => {
                Err(BboltError::damaged(page, "is neither used nor free"))
            }
            _ => Ok(()),
        }
    }

    fn check_bucket(
        &self,
        bucket: &Bucket,
        seen: &mut Pages,
        depth: usize,
    ) -> Result<(), BboltError> {
        if depth > NESTED_MAX {
            return Err(BboltError::NotADatabase("its buckets are nested too deep".to_owned()));
        }
        let mut inner = Vec::new();
        self.rows_once(bucket, seen, &mut |_, row| {
            if let BucketValue::Bucket(bucket) = row {
                inner.push(bucket);
            }
            Ok::<_, BboltError>(())
        })?;
        inner.iter().try_for_each(|bucket| self.check_bucket(bucket, seen, depth + 1))
    }
}
