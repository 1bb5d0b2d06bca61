//! Parses one cron field (a list of numbers, ranges and steps) into a set of numbers.

use super::ScheduleError;

/// The valid range of a cron field, and optional names for its values, starting at `min`.
pub(super) struct FieldRange {
    pub(super) min: u64,
    pub(super) max: u64,
    pub(super) names: &'static [&'static str],
}

/// The numbers that a field allows: one bit for each.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct FieldSet {
    bits: u64,
    /// Whether a `*` or `?` without a step above 1 is in the list.
    pub(super) is_open: bool,
}

impl FieldSet {
    pub(super) fn has(self, number: i8) -> bool {
        self.first_at_or_after(number) == Some(number)
    }

    /// Returns the smallest allowed number that is at least `number`.
    pub(super) fn first_at_or_after(self, number: i8) -> Option<i8> {
        let left = self.bits.checked_shr(u32::try_from(number).ok()?)?;
        let skipped = i8::try_from(left.trailing_zeros()).ok()?;
        (left != 0).then(|| number + skipped)
    }
}

impl FieldRange {
    /// Parses a cron field. *Errors*: the message for the first invalid item.
    pub(super) fn parse(&self, text: &str) -> Result<FieldSet, ScheduleError> {
        let mut set = FieldSet::default();
        // Compat: empty items between commas are ignored.
        for part in text.split(',').filter(|part| !part.is_empty()) {
            let one = self.part(part)?;
            set.bits |= one.bits;
            set.is_open |= one.is_open;
        }
        Ok(set)
    }

    /// Parses one list item: `*`, a number or a range, with an optional step, such as `1-30/5`.
    fn part(&self, expression: &str) -> Result<FieldSet, ScheduleError> {
        let parts: Vec<&str> = expression.split('/').collect();
        let ends: Vec<&str> = parts[0].split('-').collect();
        let is_any = matches!(ends[0], "*" | "?");
        let (start, mut end) = if is_any {
            (self.min, self.max)
        } else {
            let start = self.number(ends[0])?;
            match ends.len() {
                1 => (start, start),
                2 => (start, self.number(ends[1])?),
                _ => return Err(ScheduleError::TooManyHyphens(expression.to_owned())),
            }
        };
        let step = match parts.len() {
            1 => 1,
            2 => {
                let step = integer(parts[1])?;
                // A single number with a step extends to the field's maximum.
                if ends.len() == 1 {
                    end = self.max;
                }
                step
            }
            _ => return Err(ScheduleError::TooManySlashes(expression.to_owned())),
        };
        self.check(start, end, step, expression)?;
        let step = usize::try_from(step).unwrap_or(usize::MAX);
        let bits = (start..=end).step_by(step).fold(0, |bits, number| bits | 1 << number);
        Ok(FieldSet { bits, is_open: is_any && step == 1 })
    }

    fn check(
        &self,
        start: u64,
        end: u64,
        step: u64,
        expression: &str,
    ) -> Result<(), ScheduleError> {
        let (min, max, range) = (self.min, self.max, || expression.to_owned());
        if start < min {
            return Err(ScheduleError::BelowMinimum { start, min, range: range() });
        }
        if end > max {
            return Err(ScheduleError::AboveMaximum { end, max, range: range() });
        }
        if start > end {
            return Err(ScheduleError::Reversed { start, end, range: range() });
        }
        if step == 0 {
            return Err(ScheduleError::ZeroStep(range()));
        }
        Ok(())
    }

    fn number(&self, text: &str) -> Result<u64, ScheduleError> {
        let lower = text.to_lowercase();
        match self.names.iter().position(|name| *name == lower) {
            Some(index) => Ok(self.min + index as u64),
            None => integer(text),
        }
    }
}

fn integer(text: &str) -> Result<u64, ScheduleError> {
    let digits = text.strip_prefix(['-', '+']).unwrap_or(text);
    let reason = if digits.is_empty() || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
        "invalid syntax"
    } else {
        match text.parse::<i64>() {
            Ok(number) if number < 0 => {
                return Err(ScheduleError::Negative { number, text: text.to_owned() });
            }
            Ok(number) => return Ok(number.unsigned_abs()),
            Err(_) => "value out of range",
        }
    };
    Err(ScheduleError::Number { text: text.to_owned(), reason })
}
