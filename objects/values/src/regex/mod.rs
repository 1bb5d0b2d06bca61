//! Regular expressions in Go's syntax, for the patterns of schemas and for CEL.
//!
//! Matching takes time in proportion to the text's length times the pattern's size.
//!
//! Invariant: every pattern that [`Regex::new`] accepts can be compiled, so a match never fails for
//! lack of a program.

mod alphabet;
mod syntax;
#[cfg(test)]
mod tests;

use std::sync::{Arc, OnceLock};

use regex_automata::meta;
use regex_automata::nfa::thompson::WhichCaptures;
use regex_syntax::ParserBuilder;
use regex_syntax::hir::{Class, Hir, HirKind};

use self::alphabet::Alphabet;

/// The maximum length of a pattern, in bytes.
const PATTERN_BYTES_MAX: usize = 100_000;
/// The maximum number of literal bytes and class ranges in a pattern after its repetitions are
/// expanded.
const EXPANDED_SIZE_MAX: usize = 250_000;
/// The maximum size in bytes of the matching cache, per thread, pattern and search direction.
const CACHE_BYTES_MAX: usize = 256 << 10;

/// The reason why a pattern is invalid, with Go's message.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("error parsing regexp: {reason}: `{part}`")]
pub struct RegexError {
    reason: String,
    part: String,
}

impl RegexError {
    fn new(reason: &str, part: &str) -> Self {
        Self { reason: reason.to_owned(), part: part.to_owned() }
    }

    fn too_large(pattern: &str) -> Self {
        Self::new("expression too large", pattern)
    }
}

/// A valid pattern. It is compiled at its first use, because a server holds thousands of patterns
/// and needs few of them.
#[derive(Clone, Debug)]
pub struct Regex {
    pattern: Arc<str>,
    compiled: Arc<OnceLock<Box<CompiledRegex>>>,
}

#[derive(Debug)]
struct CompiledRegex {
    alphabet: Alphabet,
    engine: meta::Regex,
}

impl Regex {
    /// Checks a pattern.
    ///
    /// *Errors*: the pattern is invalid or too large.
    pub fn new(pattern: &str) -> Result<Self, RegexError> {
        parse(pattern)?;
        Ok(Self { pattern: pattern.into(), compiled: Arc::default() })
    }

    /// Returns the pattern.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.pattern
    }

    /// Returns whether any part of a text matches.
    #[must_use]
    pub fn is_match(&self, text: &str) -> bool {
        let CompiledRegex { alphabet, engine } = self.compiled();
        // The engine's `is_match` can miss a match if `\B` also matches inside a character.
        engine.find(&*alphabet.translate(text)).is_some()
    }

    /// Returns the first `count` matches in a text. They do not overlap.
    #[must_use]
    pub fn find<'t>(&self, text: &'t str, count: usize) -> Vec<&'t str> {
        let CompiledRegex { alphabet, engine } = self.compiled();
        let symbols = alphabet.translate(text);
        // The n-th symbol stands for the n-th character, but their lengths in bytes differ.
        let mut offsets = symbols.char_indices().zip(text.char_indices()).peekable();
        let mut in_text = |offset: usize| {
            while offsets.next_if(|(symbol, _)| symbol.0 < offset).is_some() {}
            offsets.peek().map_or(text.len(), |(_, character)| character.0)
        };
        let matches = engine.find_iter(&*symbols).take(count);
        matches.map(|found| &text[in_text(found.start())..in_text(found.end())]).collect()
    }

    fn compiled(&self) -> &CompiledRegex {
        self.compiled.get_or_init(|| {
            let (alphabet, tree) = parse(&self.pattern).expect("`new` has checked the pattern");
            let config = meta::Config::new()
                .nfa_size_limit(None)
                .which_captures(WhichCaptures::Implicit)
                .onepass(false)
                .hybrid_cache_capacity(CACHE_BYTES_MAX);
            let engine = meta::Builder::new().configure(config).build_from_hir(&tree);
            Box::new(CompiledRegex {
                alphabet,
                engine: engine.expect("`new` has checked the size"),
            })
        })
    }
}

/// Returns the alphabet of a pattern, and its syntax tree over that alphabet.
fn parse(pattern: &str) -> Result<(Alphabet, Hir), RegexError> {
    if pattern.len() > PATTERN_BYTES_MAX {
        return Err(RegexError::too_large(pattern));
    }
    let translated = syntax::translate(pattern)?;
    // The translation has limited the depth of groups.
    let tree = ParserBuilder::new().nest_limit(u32::MAX).build().parse(&translated);
    let tree = tree.map_err(|_| RegexError::new("invalid or unsupported Perl syntax", pattern))?;
    let alphabet = Alphabet::from_tree(&tree);
    let tree = alphabet.rewrite(&tree);
    if expanded_size(&tree) > EXPANDED_SIZE_MAX {
        return Err(RegexError::too_large(pattern));
    }
    Ok((alphabet, tree))
}

fn expanded_size(tree: &Hir) -> usize {
    let inner = tree.kind().subs().iter().map(expanded_size).fold(0, usize::saturating_add);
    match tree.kind() {
        HirKind::Literal(literal) => literal.0.len(),
        HirKind::Class(Class::Unicode(class)) => class.ranges().len().max(1),
        HirKind::Repetition(repetition) => {
            let copies = repetition.max.unwrap_or(repetition.min).max(1);
            inner.saturating_mul(copies as usize).saturating_add(1)
        }
        _ => inner.max(1),
    }
}
