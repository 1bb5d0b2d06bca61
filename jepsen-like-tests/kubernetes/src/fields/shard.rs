//! Divides the cases of a long suite into runs that can be made separately.

use std::str::FromStr;

use anyhow::{Context, Result, ensure};

/// One of several consecutive parts of equal size, written as `2/3`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Shard {
    number: usize,
    count: usize,
}

impl Shard {
    pub(crate) fn is_first(self) -> bool {
        self.number == 1
    }

    /// Removes the cases of all other shards.
    pub(crate) fn retain<T>(self, cases: &mut Vec<T>) {
        let total = cases.len();
        cases.truncate(total * self.number / self.count);
        cases.drain(..total * (self.number - 1) / self.count);
    }
}

impl FromStr for Shard {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> Result<Self> {
        let (number, count) = text.split_once('/').context("a shard is written as 2/3")?;
        let (number, count): (u16, u16) = (number.parse()?, count.parse()?);
        ensure!((1..=count).contains(&number), "the shards are numbered from 1 to {count}");
        Ok(Self { number: number.into(), count: count.into() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_case_is_in_exactly_one_shard() {
        let all: Vec<u8> = (0..10).collect();
        let shard = |text: &str| {
            let mut cases = all.clone();
            text.parse::<Shard>().unwrap().retain(&mut cases);
            cases
        };
        assert_eq!(["1/3", "2/3", "3/3"].map(shard).concat(), all);
        assert!(["0/3", "4/3", "1/0", "1"].iter().all(|text| text.parse::<Shard>().is_err()));
    }
}
