//! Checks the linearizability of one key's history, using Wing and Gong's search with Lowe's cache
//! of visited states.
//!
//! Revisions are ignored. One register per key is enough, because linearizability is local: a
//! history is linearizable if each key's part is (Herlihy and Wing 1990, theorem 1).
//!
//! Invariants: an operation without a response may take effect at any time after it was sent, or
//! never. The search is exhaustive within its budget.
//!
//! Must not know: the store's revisions.

use std::collections::HashSet;

use super::history::{ClientAction, Operation, SwapOutcome};

/// The maximum number of search steps before the checker gives up.
const STEPS_MAX: u64 = 20_000_000;

/// The reason why a history was not accepted as linearizable.
#[derive(Debug, PartialEq, Eq)]
pub enum LinearizabilityError {
    /// No order of the operations explains the history.
    Illegal {
        /// The number of operations in the longest prefix that could be linearized.
        explained: usize,
        /// The operation that no linearization got past.
        stuck_at: String,
    },
    /// The search used up its step budget without a result.
    Undecided,
}

/// The call or the return of an operation, as a node in a list ordered by time.
#[derive(Debug, Clone, Copy)]
struct Moment {
    operation: usize,
    is_return: bool,
    next: usize,
    previous: usize,
}

/// The state of the register: the number of the write whose value it holds, or 0 for no value.
type RegisterState = usize;

/// Checks the operations of one key, which starts out absent.
pub fn check(operations: &[Operation]) -> Result<(), LinearizabilityError> {
    let mut search = OrderSearch::new(operations);
    search.run()
}

struct OrderSearch<'a> {
    operations: &'a [Operation],
    values: Vec<&'a str>,
    moments: Vec<Moment>,
    done: Vec<u64>,
    seen: HashSet<(Vec<u64>, RegisterState)>,
    /// The number of completed operations that are not linearized yet.
    remaining: usize,
}

const HEAD: usize = 0;

impl<'a> OrderSearch<'a> {
    fn new(operations: &'a [Operation]) -> Self {
        let mut values: Vec<&str> =
            operations.iter().filter_map(Operation::written_value).collect();
        values.sort_unstable();
        values.dedup();
        let mut ends: Vec<(u64, bool, usize)> = Vec::with_capacity(operations.len() * 2);
        for (number, operation) in operations.iter().enumerate() {
            ends.push((operation.invoked_ns, false, number));
            ends.push((operation.returned_ns.unwrap_or(u64::MAX), true, number));
        }
        // If a return and another operation's call have the same time, order the return first. This
        // is the strictest interpretation.
        ends.sort_by_key(|&(time, is_return, number)| (time, !is_return, number));
        let mut moments = vec![Moment { operation: 0, is_return: false, next: 1, previous: 0 }];
        for (_, is_return, operation) in ends {
            let at = moments.len();
            moments.push(Moment { operation, is_return, next: at + 1, previous: at - 1 });
        }
        if let Some(last) = moments.last_mut() {
            last.next = HEAD;
        }
        let remaining =
            operations.iter().filter(|operation| operation.returned_ns.is_some()).count();
        Self {
            operations,
            values,
            moments,
            done: vec![0; operations.len().div_ceil(64)],
            seen: HashSet::new(),
            remaining,
        }
    }

    fn run(&mut self) -> Result<(), LinearizabilityError> {
        let returns = self.return_of_each();
        let mut state: RegisterState = 0;
        let mut taken: Vec<(usize, RegisterState)> = Vec::new();
        let mut at = self.moments[HEAD].next;
        let (mut longest, mut stuck_at) = (0, String::new());
        for _ in 0..STEPS_MAX {
            if self.remaining == 0 {
                return Ok(());
            }
            let moment = self.moments[at];
            if at != HEAD && !moment.is_return {
                match self.after(moment.operation, state) {
                    Some(next) if self.first_visit(moment.operation, next) => {
                        taken.push((at, state));
                        state = next;
                        self.lift(at, returns[moment.operation]);
                        at = self.moments[HEAD].next;
                    }
                    _ => {
                        self.mark(moment.operation, false);
                        at = moment.next;
                    }
                }
                continue;
            }
            if at != HEAD && taken.len() >= longest {
                longest = taken.len();
                stuck_at = self.operations[moment.operation].to_string();
            }
            let Some((back, before)) = taken.pop() else {
                return Err(LinearizabilityError::Illegal { explained: longest, stuck_at });
            };
            state = before;
            let operation = self.moments[back].operation;
            self.unlift(back, returns[operation]);
            self.mark(operation, false);
            at = self.moments[back].next;
        }
        Err(LinearizabilityError::Undecided)
    }

    fn return_of_each(&self) -> Vec<usize> {
        let mut returns = vec![HEAD; self.operations.len()];
        for (at, moment) in self.moments.iter().enumerate().skip(1) {
            if moment.is_return {
                returns[moment.operation] = at;
            }
        }
        returns
    }

    /// Returns the register's state after the operation, or `None` if the operation is inconsistent
    /// with the state before it.
    fn after(&self, operation: usize, state: RegisterState) -> Option<RegisterState> {
        let found = |value: Option<&str>| match value {
            None => Some(0),
            Some(value) => self.values.binary_search(&value).ok().map(|index| index + 1),
        };
        let operation = &self.operations[operation];
        let has_returned = operation.returned_ns.is_some();
        match &operation.action {
            ClientAction::Read { found: read } => {
                let value = read.as_ref().map(|found| found.value.as_str());
                (!has_returned || found(value)? == state).then_some(state)
            }
            ClientAction::Write { value } => found(Some(value)),
            ClientAction::Delete { existed } => {
                existed.is_none_or(|existed| existed == (state != 0)).then_some(0)
            }
            ClientAction::Swap { expected, value, outcome } => {
                let matches = found(expected.as_deref()) == Some(state);
                match outcome {
                    Some(SwapOutcome::Done) => matches.then(|| found(Some(value)))?,
                    Some(SwapOutcome::Mismatch(seen)) => {
                        let seen = found(seen.as_ref().map(|found| found.value.as_str()))?;
                        (!matches && seen == state).then_some(state)
                    }
                    None if matches => found(Some(value)),
                    None => Some(state),
                }
            }
        }
    }

    fn first_visit(&mut self, operation: usize, next: RegisterState) -> bool {
        self.mark(operation, true);
        self.seen.insert((self.done.clone(), next))
    }

    fn mark(&mut self, operation: usize, done: bool) {
        let bit = 1 << (operation % 64);
        let word = &mut self.done[operation / 64];
        *word = if done { *word | bit } else { *word & !bit };
    }

    /// Removes an operation's call and return from the list.
    fn lift(&mut self, call: usize, return_node: usize) {
        for at in [call, return_node] {
            let Moment { next, previous, operation, .. } = self.moments[at];
            self.moments[previous].next = next;
            if next != HEAD {
                self.moments[next].previous = previous;
            }
            if at == return_node && self.operations[operation].returned_ns.is_some() {
                self.remaining -= 1;
            }
        }
    }

    /// Reinserts an operation's call and return, undoing [`Self::lift`] in reverse order.
    fn unlift(&mut self, call: usize, return_node: usize) {
        for at in [return_node, call] {
            let Moment { next, previous, operation, .. } = self.moments[at];
            self.moments[previous].next = at;
            if next != HEAD {
                self.moments[next].previous = at;
            }
            if at == return_node && self.operations[operation].returned_ns.is_some() {
                self.remaining += 1;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{LinearizabilityError, check};
    use crate::history::{ClientAction, Operation, ReadValue, SwapOutcome};

    fn operation(invoked_ns: u64, returned_ns: Option<u64>, action: ClientAction) -> Operation {
        Operation { client: 0, key: "k".into(), invoked_ns, returned_ns, revision: 0, action }
    }

    fn write(from: u64, to: Option<u64>, value: &str) -> Operation {
        operation(from, to, ClientAction::Write { value: value.into() })
    }

    fn read(from: u64, to: u64, value: Option<&str>) -> Operation {
        let found = value.map(|value| ReadValue { value: value.into(), mod_revision: 0 });
        operation(from, Some(to), ClientAction::Read { found })
    }

    fn swap(from: u64, to: u64, expected: &str, value: &str, done: bool) -> Operation {
        let mismatch = SwapOutcome::Mismatch(None);
        let outcome = Some(if done { SwapOutcome::Done } else { mismatch });
        let (expected, value) = (Some(expected.to_owned()), value.to_owned());
        operation(from, Some(to), ClientAction::Swap { expected, value, outcome })
    }

    #[test]
    fn a_sequential_history_is_accepted() {
        let history = [
            read(0, 1, None),
            write(2, Some(3), "a"),
            read(4, 5, Some("a")),
            swap(6, 7, "a", "b", true),
        ];
        assert_eq!(check(&history), Ok(()));
    }

    #[test]
    fn stale_read_is_not_linearizable() {
        let history = [write(0, Some(1), "a"), write(2, Some(3), "b"), read(4, 5, Some("a"))];
        assert!(matches!(check(&history), Err(LinearizabilityError::Illegal { .. })));
    }

    #[test]
    fn lost_write_is_not_linearizable() {
        let history = [write(0, Some(1), "a"), read(2, 3, None)];
        assert!(matches!(check(&history), Err(LinearizabilityError::Illegal { .. })));
    }

    #[test]
    fn concurrent_operations_may_take_either_order() {
        let both = [write(0, Some(10), "a"), write(0, Some(10), "b"), read(11, 12, Some("a"))];
        assert_eq!(check(&both), Ok(()));
        let flicker = [
            write(0, Some(10), "a"),
            write(0, Some(10), "b"),
            read(11, 12, Some("a")),
            read(13, 14, Some("b")),
        ];
        assert!(check(&flicker).is_err());
    }

    #[test]
    fn write_without_a_response_may_take_effect_late_or_never() {
        let late = [write(0, None, "a"), read(5, 6, None), read(7, 8, Some("a"))];
        assert_eq!(check(&late), Ok(()));
        let never = [write(0, None, "a"), read(5, 6, None), read(7, 8, None)];
        assert_eq!(check(&never), Ok(()));
        let gone_again = [write(0, None, "a"), read(5, 6, Some("a")), read(7, 8, None)];
        assert!(check(&gone_again).is_err());
    }

    #[test]
    fn two_swaps_from_one_value_cannot_both_succeed() {
        let history =
            [write(0, Some(1), "a"), swap(2, 9, "a", "b", true), swap(3, 8, "a", "c", true)];
        assert!(check(&history).is_err());
    }
}
