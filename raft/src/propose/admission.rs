//! Back-pressure: limits the number and size of commands that are queued, uncommitted or unapplied.
//!
//! Invariant: each permit is released exactly once, whatever the command's outcome.
//!
//! Must not know: the contents of a command.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use crate::errors::ProposeError;
use crate::limits;

/// The maximum number of pending revocations of expired leases. A leader whose log is stalled
/// proposes them again and again.
const EXPIRIES_MAX: usize = 8192;

/// The kind of a command, which decides by how much it may exceed the limits.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reserve {
    /// An ordinary command stays within the limits.
    None,
    /// A client's revocation releases locks. It leaves a part of the reserve for repairs.
    Revocation,
    /// The reserve for repairs and alarms is bounded, because clients can send alarms.
    Upkeep,
    /// Expiries are counted separately, so they neither wait for other commands nor displace them.
    Expiry,
}

/// Counts the commands that this member has admitted and not yet finished. Clones share the counts.
#[derive(Clone, Default)]
pub(crate) struct Admission {
    counts: Arc<Counts>,
}

struct Counts {
    /// The commands, except for the expiries.
    commands: AtomicUsize,
    expiries: AtomicUsize,
    bytes: AtomicUsize,
    commands_max: AtomicUsize,
    bytes_max: AtomicUsize,
}

impl Default for Counts {
    fn default() -> Self {
        Self {
            commands: AtomicUsize::new(0),
            expiries: AtomicUsize::new(0),
            bytes: AtomicUsize::new(0),
            commands_max: AtomicUsize::new(limits::PENDING_COMMANDS_MAX),
            bytes_max: AtomicUsize::new(limits::PENDING_BYTES_MAX),
        }
    }
}

/// A reservation of capacity for one command, released when dropped.
pub(crate) struct Permit {
    counts: Arc<Counts>,
    commands: usize,
    expiries: usize,
    bytes: usize,
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.counts.expiries.fetch_sub(self.expiries, Ordering::Relaxed);
        let commands = self.counts.commands.fetch_sub(self.commands, Ordering::Relaxed);
        let bytes = self.counts.bytes.fetch_sub(self.bytes, Ordering::Relaxed);
        assert!(
            commands >= self.commands && bytes >= self.bytes,
            "released {} commands and {} bytes, but {commands} and {bytes} were admitted",
            self.commands,
            self.bytes
        );
    }
}

impl Permit {
    /// Merges `other` into this permit, so that a batch holds one permit for all its commands.
    pub(crate) fn join(&mut self, mut other: Permit) {
        self.commands += std::mem::take(&mut other.commands);
        self.expiries += std::mem::take(&mut other.expiries);
        self.bytes += std::mem::take(&mut other.bytes);
    }
}

impl Admission {
    pub(crate) fn set_limits(&self, commands_max: usize, bytes_max: usize) {
        self.counts.commands_max.store(commands_max, Ordering::Relaxed);
        self.counts.bytes_max.store(bytes_max, Ordering::Relaxed);
    }

    /// Admits a command of `bytes` bytes. A command with a reserve is admitted above the limits, so
    /// that leases expire and repairs finish even if clients keep the queue full.
    ///
    /// *Errors*: [`ProposeError::TooLarge`], [`ProposeError::TooManyRequests`].
    pub(crate) fn admit(&self, bytes: usize, reserve: Reserve) -> Result<Permit, ProposeError> {
        if bytes > limits::COMMAND_BYTES_MAX {
            return Err(ProposeError::TooLarge);
        }
        let counts = &self.counts;
        let commands_max = counts.commands_max.load(Ordering::Relaxed);
        let (count, count_max) = match reserve {
            Reserve::None => (&counts.commands, commands_max),
            Reserve::Revocation => (&counts.commands, commands_max.saturating_add(512)),
            Reserve::Upkeep => (&counts.commands, commands_max.saturating_add(1024)),
            Reserve::Expiry => (&counts.expiries, EXPIRIES_MAX),
        };
        // Increment first and check afterwards, so that two callers cannot both take the last slot.
        let count_before = count.fetch_add(1, Ordering::Relaxed);
        let bytes_before = counts.bytes.fetch_add(bytes, Ordering::Relaxed);
        let expiries = usize::from(reserve == Reserve::Expiry);
        let permit = Permit { counts: counts.clone(), commands: 1 - expiries, expiries, bytes };
        let has_too_many_bytes =
            bytes_before > 0 && bytes_before + bytes > counts.bytes_max.load(Ordering::Relaxed);
        if count_before >= count_max || (has_too_many_bytes && reserve == Reserve::None) {
            return Err(ProposeError::TooManyRequests);
        }
        Ok(permit)
    }

    /// Returns the number of admitted commands that have not finished.
    pub(crate) fn commands(&self) -> usize {
        self.counts.commands.load(Ordering::Relaxed) + self.counts.expiries.load(Ordering::Relaxed)
    }

    /// Returns the total bytes of admitted commands that have not finished.
    pub(crate) fn bytes(&self) -> usize {
        self.counts.bytes.load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_beyond_the_limit_are_rejected_until_others_finish() {
        let admission = Admission::default();
        admission.set_limits(10, 1000);
        let mut permits: Vec<Permit> =
            (0..10).map(|_| admission.admit(1, Reserve::None).expect("below the limit")).collect();
        assert_eq!(admission.admit(1, Reserve::None).err(), Some(ProposeError::TooManyRequests));
        assert!(admission.admit(1, Reserve::Upkeep).is_ok());
        drop(permits.pop());
        assert!(admission.admit(1, Reserve::None).is_ok());
        drop(permits);
        assert_eq!((admission.commands(), admission.bytes()), (0, 0));
    }

    #[test]
    fn each_kind_of_command_is_bounded_and_leaves_space_for_the_next() {
        let admission = Admission::default();
        admission.set_limits(10, 1000);
        let mut permits = Vec::new();
        for (reserve, admitted) in [
            (Reserve::Expiry, EXPIRIES_MAX),
            (Reserve::None, 10),
            (Reserve::Revocation, 512),
            (Reserve::Upkeep, 512),
        ] {
            let before = admission.commands();
            permits.extend((0..10_000).flat_map(|_| admission.admit(0, reserve)));
            assert_eq!(admission.commands() - before, admitted);
        }
        permits.remove(0).join(permits.remove(0));
        assert!(admission.admit(2000, Reserve::Expiry).is_ok());
        drop(permits);
        assert_eq!(admission.commands(), 0);
    }

    #[test]
    fn pending_bytes_and_command_size_are_limited() {
        let admission = Admission::default();
        let large = limits::COMMAND_BYTES_MAX;
        let mut permits = Vec::new();
        while let Ok(permit) = admission.admit(large, Reserve::None) {
            permits.push(permit);
        }
        assert_eq!(permits.len(), limits::PENDING_BYTES_MAX / large);
        assert_eq!(admission.admit(large + 1, Reserve::None).err(), Some(ProposeError::TooLarge));
    }

    #[test]
    fn merged_permits_are_released_exactly_once() {
        let admission = Admission::default();
        let mut one = admission.admit(3, Reserve::None).expect("below the limit");
        one.join(admission.admit(4, Reserve::None).expect("below the limit"));
        assert_eq!((admission.commands(), admission.bytes()), (2, 7));
        drop(one);
        assert_eq!((admission.commands(), admission.bytes()), (0, 0));
    }
}
