//! The limits on CEL expressions. Most are Kubernetes' limits. Engram's own limits protect the
//! stack from deep recursion, and the server from expressions whose types or values double at each
//! step.

/// The longest expression, in code points.
pub const EXPRESSION_LENGTH_MAX: usize = 100_000;

/// The maximum nesting depth of parentheses, arguments and elements in an expression.
pub const NESTING_MAX: usize = 250;

/// The maximum depth of a syntax tree after macro expansion. Long chains of operators produce deep
/// trees.
pub(crate) const TREE_DEPTH_MAX: usize = 520;

/// The number of parts of types that the checker may visit in one operation.
pub(crate) const TYPE_STEPS_MAX: usize = 2_000;

/// The number of parts of types that the checker may visit in total, for each node of the tree.
pub(crate) const TYPE_STEPS_PER_NODE: usize = 400;

/// The limit on that total for the longest expressions.
pub(crate) const TYPE_STEPS_TOTAL_MAX: usize = 4_000_000;

/// The cost limit for one evaluation.
///
/// *Source*: `PerCallLimit` of Kubernetes; about a tenth of a second.
pub const CALL_COST_MAX: u64 = 1_000_000;

/// The total cost limit for all rules of one custom resource, or of one policy binding.
///
/// *Source*: `RuntimeCELCostBudget`.
pub const OBJECT_COST_MAX: u64 = 10_000_000;

/// The total cost limit for the match conditions of one webhook or one policy binding.
///
/// *Source*: `RuntimeCELCostBudgetMatchConditions`.
pub const MATCH_CONDITIONS_COST_MAX: u64 = 2_500_000;

/// The maximum length of the result of a `messageExpression`, in bytes.
pub const MESSAGE_BYTES_MAX: usize = 5 * 1024;

/// The maximum request size that size estimates assume, in bytes. It is independent of the server's
/// actual limit.
pub(crate) const REQUEST_BYTES_MAX: u64 = 3 * 1024 * 1024;

const _: () = assert!(CALL_COST_MAX <= MATCH_CONDITIONS_COST_MAX);
const _: () = assert!(MATCH_CONDITIONS_COST_MAX <= OBJECT_COST_MAX);
