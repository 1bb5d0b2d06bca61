//! A watcher's filter: keys, event kinds, and whether to include previous values.
//!
//! Invariant: two requests that select the same events in the same form give equal interests, so
//! that their watchers share a group. Keys are copied out of the request's buffer, which would
//! otherwise live as long as the watcher.

use bytes::Bytes;
use proto::etcdserverpb::WatchCreateRequest;
use proto::etcdserverpb::watch_create_request::FilterType;
use proto::status;
use store::EventKind;

/// The end of a key range. Order: every key sorts before [`RangeEnd::Unbounded`].
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum RangeEnd {
    /// The range ends just before this key.
    Before(Bytes),
    /// The range has no upper bound.
    Unbounded,
}

impl RangeEnd {
    /// Whether `key` lies before the end.
    pub(crate) fn is_after(&self, key: &[u8]) -> bool {
        match self {
            RangeEnd::Before(end) => key < &end[..],
            RangeEnd::Unbounded => true,
        }
    }
}

/// The key or key range that a watcher watches.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Span {
    /// One key.
    Key(Bytes),
    /// A range from an inclusive start key to an exclusive end.
    Range(Bytes, RangeEnd),
}

impl Span {
    /// Returns whether the span contains `key`.
    pub(crate) fn contains(&self, key: &[u8]) -> bool {
        match self {
            Span::Key(own) => own == key,
            Span::Range(start, end) => &start[..] <= key && end.is_after(key),
        }
    }
}

/// The keys, event types and previous-value option shared by a group of watchers.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Interest {
    pub(crate) span: Span,
    puts: bool,
    deletes: bool,
    pub(crate) prev_kv: bool,
}

impl Interest {
    /// Returns the interest of a create request, or the reason for rejecting it.
    ///
    /// Source: as in etcd, an empty key means the smallest key, an end of `\0` means no upper
    /// bound, and unknown filters are ignored.
    pub(crate) fn from_request(request: &WatchCreateRequest) -> Result<Self, &'static str> {
        if request.start_revision < 0 {
            return Err(status::WATCH_COMPACTED);
        }
        let filtered = |kind: FilterType| request.filters.contains(&(kind as i32));
        Ok(Self {
            span: span(&request.key, &request.range_end)?,
            puts: !filtered(FilterType::Noput),
            deletes: !filtered(FilterType::Nodelete),
            prev_kv: request.prev_kv,
        })
    }

    /// Whether events of this kind pass the filters.
    pub(crate) fn wants(&self, kind: EventKind) -> bool {
        match kind {
            EventKind::Put => self.puts,
            EventKind::Delete => self.deletes,
        }
    }
}

fn span(key: &[u8], range_end: &[u8]) -> Result<Span, &'static str> {
    let start = Bytes::copy_from_slice(if key.is_empty() { &[0] } else { key });
    match range_end {
        [] => Ok(Span::Key(start)),
        [0] => Ok(Span::Range(start, RangeEnd::Unbounded)),
        end if &start[..] >= end => Err(status::WATCH_RANGE_EMPTY),
        end => Ok(Span::Range(start, RangeEnd::Before(Bytes::copy_from_slice(end)))),
    }
}
