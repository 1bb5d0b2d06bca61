//! The range from which Services get their node ports.

use std::fmt;
use std::ops::RangeInclusive;
use std::str::FromStr;

/// A range of ports. *Units*: both bounds are inclusive.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PortRange {
    first: u16,
    last: u16,
}

/// The error for a text that is not a range of ports.
#[derive(Debug, thiserror::Error)]
#[error("{0:?} is not a range of ports such as 30000-32767")]
pub struct InvalidPortRange(String);

impl PortRange {
    /// Returns the ports in ascending order.
    pub fn ports(self) -> RangeInclusive<u16> {
        self.first..=self.last
    }

    /// Iterates over all ports but 0, starting at a random offset. The lowest ports come last, so
    /// that they stay free for Services that request a specific port.
    ///
    /// *Source*: kube-apiserver reserves the same ports: `calculateRangeOffset`.
    pub fn candidates(self, random: u64) -> impl Iterator<Item = u16> {
        let size = u64::from(self.last - self.first) + 1;
        let fixed = (size / 32).clamp(16, 128).min(size);
        let rotate = move |start: u64, count: u64| {
            (0..count).map(move |step| start + (random % count + step) % count)
        };
        let first = u64::from(self.first);
        let all = rotate(first + fixed, size - fixed).chain(rotate(first, fixed));
        all.filter_map(|port| u16::try_from(port).ok()).filter(|port| *port != 0)
    }
}

impl Default for PortRange {
    fn default() -> Self {
        Self { first: 30_000, last: 32_767 }
    }
}

impl FromStr for PortRange {
    type Err = InvalidPortRange;

    /// Parses `FIRST-LAST`, `FIRST+OFFSET` or a single port. An empty text means the default range.
    fn from_str(text: &str) -> Result<Self, InvalidPortRange> {
        let text = text.trim();
        if text.is_empty() {
            return Ok(Self::default());
        }
        let (first, second) = text.split_once(['-', '+']).unwrap_or((text, text));
        let numbers = first.parse::<u16>().ok().zip(second.parse::<u16>().ok());
        let range = numbers.and_then(|(first, second)| {
            let last = if text.contains('+') { first.checked_add(second)? } else { second };
            (first <= last).then_some(Self { first, last })
        });
        range.ok_or_else(|| InvalidPortRange(text.to_owned()))
    }
}

impl fmt::Display for PortRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.first, self.last)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lowest_86_ports_are_auto_assigned_only_when_all_others_are_taken() {
        let mut ports: Vec<u16> = PortRange::default().candidates(u64::MAX).collect();
        assert!(ports[..2682].iter().all(|port| *port >= 30_086));
        ports.sort_unstable();
        assert_eq!(ports, Vec::from_iter(30_000..=32_767));
    }
}
