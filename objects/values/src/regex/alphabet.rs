//! Replaces the characters outside ASCII by the few symbols that one pattern can tell apart.
//!
//! The engine works on bytes and copies a class for each repetition. `\pL` has hundreds of states
//! in UTF-8, so `\pL{1,255}` would take over 10 MB. Here, all letters outside ASCII become one
//! symbol, and all other characters outside ASCII become a second one.
//!
//! Invariant: a character matches a part of the pattern exactly if its symbol matches the rewritten
//! part. ASCII is unchanged, so line ends and word boundaries stay where they are.

use std::borrow::Cow;
use std::collections::HashMap;
use std::hash::{BuildHasher as _, RandomState};

use regex_syntax::hir::{Class, ClassUnicode, ClassUnicodeRange, Hir, HirKind};

const FIRST_SYMBOL: char = '\u{80}';

/// The mapping from non-ASCII characters to the symbols that one pattern distinguishes.
#[derive(Debug)]
pub(super) struct Alphabet {
    /// The first code point of each run of characters that share a symbol, and that symbol.
    runs: Vec<(u32, char)>,
    /// The smallest code point of each symbol, in the order of the symbols.
    representatives: Vec<u32>,
}

impl Alphabet {
    /// Gives two characters the same symbol if the same classes and literals contain them.
    pub(super) fn from_tree(tree: &Hir) -> Self {
        let mut boundaries = Boundaries::default();
        boundaries.collect(tree);
        let mut points = boundaries.points;
        points.push((FIRST_SYMBOL.into(), 0));
        points.sort_unstable_by_key(|(code, _)| *code);

        let mut alphabet = Self { runs: Vec::new(), representatives: Vec::new() };
        let (mut symbols, mut signature) = (HashMap::new(), 0);
        for at_once in points.chunk_by(|one, other| one.0 == other.0) {
            let code = at_once[0].0;
            signature = at_once.iter().fold(signature, |signature, (_, key)| signature ^ key);
            let symbol = *symbols.entry(signature).or_insert_with(|| {
                alphabet.representatives.push(code);
                symbol(alphabet.representatives.len() - 1)
            });
            alphabet.runs.push((code, symbol));
        }
        alphabet
    }

    /// Replaces each character of a text by its symbol.
    pub(super) fn translate<'t>(&self, text: &'t str) -> Cow<'t, str> {
        if text.is_ascii() {
            return Cow::Borrowed(text);
        }
        let symbol_of = |character: char| {
            let run = self.runs.partition_point(|(first, _)| *first <= character.into());
            run.checked_sub(1).map_or(character, |run| self.runs[run].1)
        };
        text.chars().map(symbol_of).collect()
    }

    /// Returns the pattern that matches the translations of the texts that `tree` matches.
    pub(super) fn rewrite(&self, tree: &Hir) -> Hir {
        let all = |trees: &[Hir]| trees.iter().map(|tree| self.rewrite(tree)).collect();
        match tree.kind() {
            HirKind::Literal(literal) => {
                Hir::literal(self.translate(&String::from_utf8_lossy(&literal.0)).as_bytes())
            }
            HirKind::Class(Class::Unicode(class)) => {
                let ranges = class.iter().flat_map(|range| self.rewrite_range(*range)).flatten();
                Hir::class(Class::Unicode(ClassUnicode::new(ranges)))
            }
            HirKind::Repetition(repetition) => {
                Hir::repetition(repetition.with(self.rewrite(&repetition.sub)))
            }
            HirKind::Concat(trees) => Hir::concat(all(trees)),
            HirKind::Alternation(trees) => Hir::alternation(all(trees)),
            // Capture groups need no rewriting, because the translated pattern has only empty ones.
            HirKind::Empty
            | HirKind::Capture(_)
            | HirKind::Look(_)
            | HirKind::Class(Class::Bytes(_)) => tree.clone(),
        }
    }

    /// Returns the ASCII part of a range, and the symbols whose representatives are in it.
    fn rewrite_range(&self, range: ClassUnicodeRange) -> [Option<ClassUnicodeRange>; 2] {
        let (start, end) = (range.start(), range.end());
        let first = self.representatives.partition_point(|code| *code < start.into());
        let after = self.representatives.partition_point(|code| *code <= end.into());
        [
            start.is_ascii().then(|| ClassUnicodeRange::new(start, end.min('\u{7f}'))),
            (first < after).then(|| ClassUnicodeRange::new(symbol(first), symbol(after - 1))),
        ]
    }
}

fn symbol(index: usize) -> char {
    (FIRST_SYMBOL..=char::MAX).nth(index).expect("a pattern is too short to use all characters")
}

/// The code points at which a class or a literal character begins or ends.
///
/// Each of these sets has a random key of 128 bits. The XOR of the keys up to a code point then
/// identifies the sets that contain it, in constant time and space.
#[derive(Default)]
struct Boundaries {
    points: Vec<(u32, u128)>,
    keys: RandomState,
}

impl Boundaries {
    fn collect(&mut self, tree: &Hir) {
        match tree.kind() {
            HirKind::Literal(literal) => {
                for character in String::from_utf8_lossy(&literal.0).chars() {
                    self.add_set(&[ClassUnicodeRange::new(character, character)]);
                }
            }
            HirKind::Class(Class::Unicode(class)) => self.add_set(class.ranges()),
            kind => kind.subs().iter().for_each(|tree| self.collect(tree)),
        }
    }

    fn add_set(&mut self, ranges: &[ClassUnicodeRange]) {
        let half = |half: u8| u128::from(self.keys.hash_one((self.points.len(), half)));
        let key = half(0) << 64 | half(1);
        for range in ranges.iter().filter(|range| !range.end().is_ascii()) {
            self.points.push((range.start().max(FIRST_SYMBOL).into(), key));
            self.points.push((u32::from(range.end()) + 1, key));
        }
    }
}
