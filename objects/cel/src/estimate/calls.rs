//! Estimates the cost of function calls and the size of their results.
//!
//! *Source*: `functionCost` in `checker/cost.go` of cel-go, `EstimateCallCost` in
//! `pkg/cel/library/cost.go` of k8s.io/apiserver.

use super::{Estimator, Into, Range, ValueOrigin, constant_int, size_of_place};
use crate::cost_units::{PATTERN_FACTOR, by_factor, selector_cost};
use crate::syntax::tree::{CallExpr, Expr};
use crate::types::Type;

/// The cost of a call without its arguments, and the size of its result where that is known.
type Estimate = (Range, Option<Range>);

const ONE: Range = Range::fixed(1);

/// The size of an IP address: 4 or 16 bytes.
const ADDRESS: Range = Range { min: 4, max: 16 };

/// The assumed length, in characters, of a regular expression that validates Kubernetes names.
const NAME_PATTERN_MAX: f64 = 128.0;

/// Accessor functions with a nominal cost of 1.
const NOMINAL: [&str; 38] = [
    "serviceAccount",
    "path",
    "group",
    "resource",
    "subresource",
    "namespace",
    "name",
    "allowed",
    "reason",
    "error",
    "errored",
    "masked",
    "prefixLength",
    "family",
    "isUnspecified",
    "isLoopback",
    "isLinkLocalMulticast",
    "isLinkLocalUnicast",
    "isGlobalUnicast",
    "format.named",
    "sign",
    "asInteger",
    "isInteger",
    "asApproximateFloat",
    "isGreaterThan",
    "isLessThan",
    "compareTo",
    "add",
    "sub",
    "major",
    "minor",
    "patch",
    "getScheme",
    "getHostname",
    "getHost",
    "getPort",
    "getEscapedPath",
    "getQuery",
];

impl<'s> Estimator<'s> {
    pub(super) fn overload(
        &mut self,
        expr: &'s Expr,
        call: &'s CallExpr,
        overload: &str,
        costs: &[Range],
    ) -> Estimate {
        let args = costs.iter().fold(Range::fixed(0), |sum, cost| sum + *cost);
        let extended = self.estimate_extension(call, overload);
        if let Some((cost, size)) = extended.or_else(|| self.estimate_kubernetes(call, overload)) {
            return (cost + args, size);
        }
        match overload {
            // The operator may short-circuit, in which case the second operand costs nothing.
            "logical_or" | "logical_and" => (Range { min: costs[0].min, max: args.max }, None),
            "conditional" => self.conditional(expr, call, costs),
            _ => {
                let (cost, size) = self.estimate_builtin(expr, call, overload);
                (cost + args, size)
            }
        }
    }

    fn conditional(&mut self, expr: &'s Expr, call: &'s CallExpr, costs: &[Range]) -> Estimate {
        let size = self.size_or_any(&call.args[1]).union(self.size_or_any(&call.args[2]));
        if let (Some(one), Some(other)) = (self.entry(&call.args[1]), self.entry(&call.args[2])) {
            self.entries[expr.id as usize] = Some(one.union(other));
        }
        (costs[0] + costs[1].union(costs[2]), Some(size))
    }

    fn arg(&mut self, call: &'s CallExpr, at: usize) -> Range {
        call.args.get(at).map_or(Range::ANY, |arg| self.size_or_any(arg))
    }

    fn target(&mut self, call: &'s CallExpr) -> Range {
        call.target.as_ref().map_or(Range::ANY, |target| self.size_or_any(target))
    }

    fn estimate_builtin(&mut self, expr: &'s Expr, call: &'s CallExpr, overload: &str) -> Estimate {
        match overload {
            "string_format" => (self.target(call).as_text(), None),
            "string_to_bytes" => {
                let size = self.arg(call, 0);
                let bytes = Range { min: size.min, max: size.max.wrapping_mul(4) };
                (size.as_text(), Some(bytes))
            }
            "bytes_to_string" => {
                let size = self.arg(call, 0);
                (size.as_text(), Some(Range { min: size.min / 4, max: size.max }))
            }
            "strings_quote" => {
                let size = self.arg(call, 0);
                let max = size.max.wrapping_mul(2).wrapping_add(2);
                (size.as_text(), Some(Range { min: size.min.wrapping_add(2), max }))
            }
            "starts_with_string" | "ends_with_string" => (self.arg(call, 0).as_text(), None),
            "in_list" => (self.arg(call, 1), None),
            "matches_string" => (regex(self.target(call), self.arg(call, 0)), None),
            "matches" => (regex(self.arg(call, 0), self.arg(call, 1)), None),
            "contains_string" => (self.target(call).as_text() * self.arg(call, 0).as_text(), None),
            "add_string" | "add_bytes" | "add_list" => self.sum_of_two(expr, call, overload),
            "less_string"
            | "greater_string"
            | "less_equals_string"
            | "greater_equals_string"
            | "less_bytes"
            | "greater_bytes"
            | "less_equals_bytes"
            | "greater_equals_bytes"
            | "equals"
            | "not_equals" => {
                let max = self.arg(call, 0).max.min(self.arg(call, 1).max);
                (Range { min: u64::from(max > 0), max }.as_text(), None)
            }
            _ => (ONE, None),
        }
    }

    fn sum_of_two(&mut self, expr: &'s Expr, call: &'s CallExpr, overload: &str) -> Estimate {
        let size = self.arg(call, 0) + self.arg(call, 1);
        if let (Some(one), Some(other)) = (self.entry(&call.args[0]), self.entry(&call.args[1])) {
            self.entries[expr.id as usize] = Some(one.union(other));
        }
        (if overload == "add_list" { ONE } else { size.as_text() }, Some(size))
    }

    /// Returns the estimate for the functions of cel-go's list and set extensions.
    ///
    /// *Source*: `ext/lists.go` and `ext/sets.go`.
    fn estimate_extension(&mut self, call: &'s CallExpr, overload: &str) -> Option<Estimate> {
        let int = |at: usize, other: u64| {
            let value = call.args.get(at).and_then(constant_int);
            value.map_or(other, |value| u64::try_from(value).unwrap_or(0))
        };
        let made = |factor: f64, size: Range| (size.by(factor) + Range::fixed(11), Some(size));
        Some(match overload {
            "list_slice" => {
                let end = int(1, self.target(call).max);
                made(1.0, Range::fixed(end.wrapping_sub(int(0, 0))))
            }
            "lists_range" => made(1.0, Range::fixed(int(0, u64::MAX))),
            "list_reverse" | "list_flatten" => made(1.0, self.target(call)),
            "list_flatten_int" => {
                let levels = int(0, u64::MAX) as f64;
                made(levels, self.target(call))
            }
            "list_distinct" => {
                let size = self.target(call);
                made(2.0, size * size)
            }
            "list_sets_contains_list"
            | "list_sets_intersects_list"
            | "list_sets_equivalent_list" => {
                let factor = if overload == "list_sets_equivalent_list" { 2.0 } else { 1.0 };
                ((self.arg(call, 0) * self.arg(call, 1)).by(factor) + ONE, None)
            }
            _ if matches!(call.function.as_str(), "sort" | "@sortByAssociatedKeys") => {
                let is_sort = call.function == "sort";
                let size = if is_sort { self.target(call) } else { self.arg(call, 0) };
                let is_text =
                    overload.starts_with("list_string") || overload.starts_with("list_bytes");
                made(if is_text { 2.1 } else { 2.0 }, size * size)
            }
            _ => return None,
        })
    }

    /// Returns Kubernetes' estimate for the functions that it defines or adds; `None` for other
    /// functions.
    fn estimate_kubernetes(&mut self, call: &'s CallExpr, overload: &str) -> Option<Estimate> {
        let has_target = call.target.is_some();
        Some(match call.function.as_str() {
            "check" => (Range::fixed(350_000), None),
            name if NOMINAL.contains(&name) => (ONE, None),
            "fieldSelector" | "labelSelector" if call.args.len() == 1 => {
                let size = self.arg(call, 0);
                (Range { min: selector_cost(size.min), max: selector_cost(size.max) }, None)
            }
            "isSorted" | "sum" | "max" | "min" | "indexOf" | "lastIndexOf" | "includes"
                if has_target =>
            {
                self.over_elements(call)
            }
            "url" | "jsonpatch.escapeKey" if call.args.len() == 1 => {
                let size = self.arg(call, 0);
                (size.as_text(), Some(size))
            }
            "lowerAscii" | "upperAscii" | "substring" | "trim" if has_target => {
                let size = self.target(call);
                (size.as_text(), Some(size))
            }
            "replace" if has_target && call.args.len() >= 2 => {
                let (text, old, new) = (self.target(call), self.arg(call, 0), self.arg(call, 1));
                (text.by(0.2), Some(size_after_replace(text, old, new)))
            }
            "split" if has_target => {
                let size = self.target(call);
                let limit = call.args.get(1).and_then(constant_int);
                let max = limit.map_or(size.max, |limit| limit as u64);
                (size.by(0.2), Some(Range { min: 0, max }))
            }
            "join" if has_target => self.join(call),
            "find" | "findAll" if has_target && !call.args.is_empty() => {
                let (text, pattern) = (self.target(call), self.arg(call, 0));
                (regex(text, pattern), Some(Range { min: 0, max: text.max }))
            }
            "ip" if overload == "cidr_ip" => (ONE, None),
            "cidr" | "isIP" | "isCIDR" | "ip" | "quantity" | "isQuantity" | "semver"
            | "isSemver"
                if !call.args.is_empty() =>
            {
                (self.arg(call, 0).as_text(), None)
            }
            "ip.isCanonical" if !call.args.is_empty() => (self.arg(call, 0).by(0.2), None),
            "containsIP" | "containsCIDR" if !call.args.is_empty() => self.contains(call, overload),
            "validate" if !call.args.is_empty() => {
                (self.arg(call, 0).as_text().by(NAME_PATTERN_MAX * PATTERN_FACTOR), None)
            }
            "_==_" => return self.equality(call),
            _ => return None,
        })
    }

    /// Estimates a function that traverses a list or a string.
    fn over_elements(&mut self, call: &'s CallExpr) -> Estimate {
        let size = self.target(call);
        match call.target.as_ref().and_then(|target| self.element_size(target)) {
            Some((Type::String | Type::Bytes, element)) => (size * (ONE + element.as_text()), None),
            Some(_) => (size, None),
            None if call.function == "includes" => (size, None),
            None => (size.as_text(), None),
        }
    }

    /// Returns the type and size of a list's elements; `None` if the value has no element type.
    fn element_size(&self, list: &Expr) -> Option<(Type, Range)> {
        let parts = self.checked.type_of(list).parts();
        let element = (*parts.first()?).clone();
        let size = match self.place(list) {
            ValueOrigin::Made => None,
            place @ ValueOrigin::Given(_) => size_of_place(self.within(place, &Into::Element)),
        };
        Some((element, size.unwrap_or(Range::ANY)))
    }

    fn join(&mut self, call: &'s CallExpr) -> Estimate {
        let count = self.target(call);
        let element = call.target.as_ref().and_then(|target| self.element_size(target));
        let mut size = element.map_or(Range::fixed(0), |(_, element)| count * element);
        if !call.args.is_empty() {
            let (min, max) = (count.min.saturating_sub(1), count.max.saturating_sub(1));
            size = size + self.arg(call, 0) * Range { min, max };
        }
        (size.as_text(), Some(size))
    }

    fn contains(&mut self, call: &'s CallExpr, overload: &str) -> Estimate {
        let mut cost = (ADDRESS + ADDRESS).as_text();
        if call.function == "containsCIDR" {
            cost = cost + ADDRESS.as_text() + ONE;
        }
        if overload.ends_with("_string") {
            cost = cost + self.arg(call, 0).as_text();
        }
        (cost, None)
    }

    /// Estimates `==` on Kubernetes' extension types, most of which have a fixed size regardless of
    /// their content.
    fn equality(&mut self, call: &'s CallExpr) -> Option<Estimate> {
        let [one, other] = call.args.as_slice() else { return None };
        let (one, of_type) = (self.checked.type_of(one), self.checked.type_of(other));
        let Type::Object(name) = of_type else { return None };
        if one != of_type || !crate::value::extension::is_extended(name) {
            return None;
        }
        let max = if &**name == "kubernetes.NamedFormat" { 64 } else { 1 };
        let size =
            if &**name == "kubernetes.URL" { self.size(other).map_or(max, |s| s.max) } else { max };
        Some((Range { min: 1, max: size }.as_text(), None))
    }
}

fn regex(text: Range, pattern: Range) -> Range {
    (text + ONE).as_text() * pattern.by(PATTERN_FACTOR)
}

/// Estimates the length of a string after `replace`. The maximum assumes the most and longest
/// replacements, the minimum the fewest and shortest.
fn size_after_replace(text: Range, old: Range, new: Range) -> Range {
    let times = |size: u64, one: u64| by_factor(size, 1.0).div_ceil(one.max(1));
    let (most, kept_max) = if old.min == 0 {
        (text.max.saturating_add(1), text.max)
    } else if new.max <= old.min {
        (0, text.max)
    } else {
        (times(text.max, old.min), 0)
    };
    let (fewest, kept_min) = if old.max == 0 {
        (text.min.saturating_add(1), text.min)
    } else if old.max <= new.min {
        (0, text.min)
    } else {
        (times(text.min, old.max), 0)
    };
    Range { min: fewest, max: most } * new + Range { min: kept_min, max: kept_max }
}
