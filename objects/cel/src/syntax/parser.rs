//! The parser, which builds a syntax tree from tokens according to cel-go's grammar.
//!
//! Invariant: after a syntax error it resumes where ANTLR, cel-go's parser generator, does, so that
//! the messages are the same. It reports no further error until a token matches again. Recursion is
//! bounded by [`limits::NESTING_MAX`].

use std::collections::HashMap;

use super::expected::{ExpectedTokens, FOLLOWING, PRIMARY};
use super::operators::{LOGIC, build_balanced_tree, is_reserved, operator};
use super::source::{CompileError, Problem, SourceText};
use super::token::{SyntaxToken, TokenKind, tokens};
use super::tree::{
    CallExpr, Element, Expr, ExprKind, Id, Literal, MapEntry, Select, Struct, StructField,
};
use super::{literal, macros};
use crate::limits;

/// A parsed expression with the source positions of its nodes.
#[derive(Clone, Debug)]
pub(crate) struct ParsedExpression {
    pub(crate) root: Expr,
    pub(crate) source: SourceText,
    /// The source offset of each node in code points, indexed by node ID.
    pub(crate) places: Vec<u32>,
}

impl ParsedExpression {
    /// Creates an error at the position of a node.
    pub(crate) fn problem(&self, id: Id, message: impl Into<String>) -> Problem {
        self.source.problem(self.places[id as usize], message)
    }
}

/// Aborts parsing because the expression is nested too deeply. The error has already been recorded.
#[derive(Debug)]
pub(crate) struct Stop;

pub(super) type Parse<T> = Result<T, Stop>;

pub(crate) struct Parser<'s> {
    source: &'s SourceText,
    tokens: Vec<SyntaxToken<'s>>,
    at: usize,
    /// The current nesting depth of expressions.
    depth: usize,
    /// The heights of the subtrees that have been measured, by the ID of their root.
    heights: HashMap<Id, usize>,
    /// Whether the parser is recovering: no token has matched since the last error.
    is_recovering: bool,
    /// Whether `cel.bind` is a macro.
    pub(super) binds: bool,
    pub(super) places: Vec<u32>,
    pub(super) problems: Vec<Problem>,
}

/// Parses an expression and expands its macros. `cel.bind` is expanded only if `binds` is set.
pub(crate) fn parse(text: &str, binds: bool) -> Result<ParsedExpression, CompileError> {
    let source = SourceText::new(text);
    let length = text.chars().count();
    if length > limits::EXPRESSION_LENGTH_MAX {
        let limit = limits::EXPRESSION_LENGTH_MAX;
        let message =
            format!("expression code point size exceeds limit: size: {length}, limit {limit}");
        return Err(source.error(vec![SourceText::problem_without_place(message)]));
    }
    let mut problems = Vec::new();
    let tokens = tokens(&source, &mut problems);
    let mut parser = Parser {
        source: &source,
        tokens,
        at: 0,
        depth: 0,
        heights: HashMap::new(),
        is_recovering: false,
        binds,
        places: Vec::new(),
        problems,
    };
    let root = parser.parse_root();
    let (places, problems) = (parser.places, parser.problems);
    match root {
        Ok(root) if problems.is_empty() => Ok(ParsedExpression { root, source, places }),
        _ => Err(source.error(problems)),
    }
}

impl<'s> Parser<'s> {
    fn parse_root(&mut self) -> Parse<Expr> {
        let root = self.expr()?;
        if self.peek().kind != TokenKind::End {
            self.unexpected(ExpectedTokens::one("<EOF>"));
        }
        self.check_height(&root)?;
        Ok(root)
    }

    /// Rejects a tree that is too deep. Each loop that deepens a tree calls this at every step,
    /// because even dropping a very deep tree would overflow the stack.
    fn check_height(&mut self, tree: &Expr) -> Parse<()> {
        if self.height(tree) > limits::TREE_DEPTH_MAX {
            return Err(self.too_deep("max recursion depth exceeded".to_owned()));
        }
        Ok(())
    }

    fn height(&mut self, tree: &Expr) -> usize {
        if let Some(known) = self.heights.get(&tree.id) {
            return *known;
        }
        let below = tree.children().into_iter().map(|child| self.height(child)).max();
        let Some(below) = below else { return 1 };
        self.heights.insert(tree.id, below + 1);
        below + 1
    }

    fn peek(&self) -> SyntaxToken<'s> {
        self.tokens[self.at]
    }

    fn after(&self) -> SyntaxToken<'s> {
        self.tokens[(self.at + 1).min(self.tokens.len() - 1)]
    }

    /// Consumes the current token as a match, which ends error recovery.
    fn next(&mut self) -> SyntaxToken<'s> {
        self.is_recovering = false;
        self.skip()
    }

    fn skip(&mut self) -> SyntaxToken<'s> {
        let token = self.peek();
        self.at = (self.at + 1).min(self.tokens.len() - 1);
        token
    }

    fn skip_to(&mut self, expected: ExpectedTokens) {
        while self.peek().kind != TokenKind::End && !expected.accepts(self.peek()) {
            self.skip();
        }
    }

    fn accept(&mut self, sign: &str) -> Option<SyntaxToken<'s>> {
        self.peek().is(sign).then(|| self.next())
    }

    /// Consumes the required token `sign`. Recovers by skipping one extra token before it, or by
    /// assuming that it is missing if the current token is in `then`.
    fn expect(
        &mut self,
        sign: &'static str,
        name: &'static str,
        then: ExpectedTokens,
    ) -> Option<SyntaxToken<'s>> {
        let token = self.peek();
        if token.is(sign) {
            return Some(self.next());
        }
        let expected = ExpectedTokens::one(name);
        if !expected.accepts(self.after()) && then.accepts(token) {
            self.syntax_error(token, format!("missing {name} at '{}'", token.text));
            return Some(token);
        }
        self.unexpected(expected).then(|| self.next())
    }

    /// Consumes a comma, if there is one. Returns false if another element follows it.
    fn is_last_element(&mut self) -> bool {
        self.accept(",").is_none() || !PRIMARY.and(&["'?'"]).accepts(self.peek())
    }

    /// Consumes the closing bracket of a list, map or object. One trailing comma may precede it.
    fn close(&mut self, sign: &'static str, name: &'static str) {
        let after_comma = self.at > 0 && self.tokens[self.at - 1].is(",");
        let comma: &[&str] = if after_comma { &[] } else { &["','"] };
        let expected = ExpectedTokens::one(name).and(comma);
        if self.accept(sign).is_none() {
            if self.unexpected(expected) {
                self.next();
            } else {
                self.skip_to(FOLLOWING);
            }
        }
    }

    /// Reports the current token as unexpected. If the next token is an expected one, skips the
    /// current token and returns true.
    fn unexpected(&mut self, expected: ExpectedTokens) -> bool {
        let (token, after) = (self.peek(), self.after());
        let passes = token.kind != TokenKind::End && expected.accepts(after);
        let fault = if passes { "extraneous" } else { "mismatched" };
        self.syntax_error(token, format!("{fault} input '{}' expecting {expected}", token.text));
        if passes {
            self.skip();
        }
        passes
    }

    /// Records a syntax error, unless the parser is still recovering from an earlier error.
    fn syntax_error(&mut self, token: SyntaxToken<'s>, message: String) {
        if !self.is_recovering {
            let message = format!("Syntax error: {message}");
            self.problems.push(self.source.problem(token.offset, message));
        }
        self.is_recovering = true;
    }

    /// Skips an invalid expression and returns a placeholder node.
    fn skip_invalid(&mut self) -> Expr {
        self.skip_to(FOLLOWING);
        let place = self.peek().offset;
        self.node(place, ExprKind::Literal(Literal::Null))
    }

    fn too_deep(&mut self, message: String) -> Stop {
        self.problems.push(SourceText::problem_without_place(message));
        Stop
    }

    pub(super) fn id(&mut self, place: u32) -> Id {
        self.places.push(place);
        Id::try_from(self.places.len() - 1).unwrap_or(Id::MAX)
    }

    pub(super) fn node(&mut self, place: u32, kind: ExprKind) -> Expr {
        Expr { id: self.id(place), kind }
    }

    /// Records an error that does not stop the parser, and returns a placeholder node.
    pub(super) fn report(&mut self, place: u32, message: impl Into<String>) -> Expr {
        self.problems.push(self.source.problem(place, message));
        self.node(place, ExprKind::Literal(Literal::Null))
    }

    /// Parses a conditional (`condition ? one : other`) or any expression of higher precedence.
    fn expr(&mut self) -> Parse<Expr> {
        self.depth += 1;
        if self.depth > limits::NESTING_MAX {
            let limit = limits::NESTING_MAX;
            return Err(self.too_deep(format!("expression recursion limit exceeded: {limit}")));
        }
        let condition = self.operators(0)?;
        let whole = match self.accept("?") {
            None => condition,
            Some(mark) => {
                let id = self.id(mark.offset);
                let one = self.operators(0)?;
                let other = match self.expect(":", "':'", PRIMARY) {
                    Some(_) => self.expr()?,
                    None => self.skip_invalid(),
                };
                self.call(id, "_?_:_", None, vec![condition, one, other])
            }
        };
        self.depth -= 1;
        Ok(whole)
    }

    /// Parses a chain of binary operators whose precedence is at least `level`.
    fn operators(&mut self, level: u8) -> Parse<Expr> {
        let mut left = self.unary()?;
        while let Some((function, binds)) = operator(self.peek()).filter(|(_, b)| *b >= level) {
            self.check_height(&left)?;
            if binds <= LOGIC {
                left = self.logic(function, binds, left)?;
                continue;
            }
            let mark = self.next();
            let id = self.id(mark.offset);
            let right = self.operators(binds + 1)?;
            left = self.call(id, function, None, vec![left, right]);
        }
        Ok(left)
    }

    /// Parses terms joined by `||` or by `&&` into a balanced tree, so that a long rule does not
    /// produce a deep tree.
    fn logic(&mut self, function: &str, binds: u8, first: Expr) -> Parse<Expr> {
        let mut terms = vec![first];
        let mut ids = Vec::new();
        while operator(self.peek()).is_some_and(|(found, _)| found == function) {
            let mark = self.next();
            terms.push(self.operators(binds + 1)?);
            ids.push(self.id(mark.offset));
        }
        Ok(build_balanced_tree(function, &ids, &mut terms.into_iter()))
    }

    /// Parses a member expression with any number of leading `!`, or of leading `-`.
    fn unary(&mut self) -> Parse<Expr> {
        let first = self.peek();
        let Some(function) = [("!", "!_"), ("-", "-_")].iter().find(|(s, _)| first.is(s)) else {
            return self.member();
        };
        // A minus before a number is part of the literal, because the smallest integer has no
        // positive counterpart.
        if first.is("-") && matches!(self.after().kind, TokenKind::Int | TokenKind::Float) {
            return self.member();
        }
        let mut count = 0;
        while self.accept(function.0).is_some() {
            count += 1;
        }
        if count % 2 == 0 {
            return self.member();
        }
        let id = self.id(first.offset);
        let operand = self.member()?;
        Ok(self.call(id, function.1, None, vec![operand]))
    }

    /// Parses a primary expression with its field selections, method calls and indexes.
    fn member(&mut self) -> Parse<Expr> {
        let mut target = self.primary()?;
        loop {
            self.check_height(&target)?;
            let mark = self.peek();
            if self.accept(".").is_some() {
                target = self.field_or_method(target, mark)?;
                if self.is_recovering {
                    return Ok(target);
                }
            } else if self.accept("[").is_some() {
                target = self.index(target, mark)?;
            } else {
                return Ok(target);
            }
        }
    }

    fn field_or_method(&mut self, target: Expr, dot: SyntaxToken<'s>) -> Parse<Expr> {
        let optional = self.accept("?").is_some();
        let name = self.peek();
        if !matches!(name.kind, TokenKind::Identifier | TokenKind::Escaped) {
            self.no_field_name(dot, name);
            return Ok(target);
        }
        self.next();
        let is_method = name.kind == TokenKind::Identifier;
        let name = SyntaxToken { text: name.text.trim_matches('`'), ..name };
        if optional {
            let id = self.id(dot.offset);
            let field = ExprKind::Literal(Literal::String(name.text.to_owned()));
            let field = self.node(name.offset, field);
            return Ok(self.call(id, "_?._", None, vec![target, field]));
        }
        if is_method && let Some(open) = self.accept("(") {
            let id = self.id(open.offset);
            let args = self.arguments()?;
            return Ok(self.call(id, name.text, Some(target), args));
        }
        let select = Select { operand: target, field: name.text.to_owned(), test_only: false };
        Ok(self.node(dot.offset, ExprKind::Select(Box::new(select))))
    }

    fn no_field_name(&mut self, dot: SyntaxToken<'s>, name: SyntaxToken<'s>) {
        let text = if name.kind == TokenKind::End { "" } else { name.text };
        let message = if matches!(text, "true" | "false" | "null") {
            format!("mismatched input '{text}' expecting IDENTIFIER")
        } else {
            format!("no viable alternative at input '{}{text}'", dot.text)
        };
        self.syntax_error(name, message);
        self.skip_to(FOLLOWING);
    }

    fn index(&mut self, target: Expr, open: SyntaxToken<'s>) -> Parse<Expr> {
        let id = self.id(open.offset);
        let function = if self.accept("?").is_some() { "_[?_]" } else { "_[_]" };
        self.start(&["'?'"]);
        let index = self.expr()?;
        self.expect("]", "']'", FOLLOWING);
        Ok(self.call(id, function, None, vec![target, index]))
    }

    /// Parses the arguments of a call, including the closing parenthesis.
    fn arguments(&mut self) -> Parse<Vec<Expr>> {
        let mut args = Vec::new();
        if self.accept(")").is_some() {
            return Ok(args);
        }
        self.start(&["')'"]);
        loop {
            args.push(self.expr()?);
            if self.accept(",").is_none() {
                if self.expect(")", "')'", FOLLOWING).is_none() {
                    self.skip_to(FOLLOWING);
                }
                return Ok(args);
            }
        }
    }

    /// Reports an error unless the current token starts an expression or is in `others`.
    fn start(&mut self, others: &[&'static str]) {
        let expected = PRIMARY.and(others);
        if !expected.accepts(self.peek()) {
            self.unexpected(expected);
        }
    }

    fn primary(&mut self) -> Parse<Expr> {
        if !PRIMARY.accepts(self.peek()) && !self.unexpected(PRIMARY) {
            return Ok(self.skip_invalid());
        }
        let token = self.next();
        match token.kind {
            TokenKind::Identifier => self.name(token, None),
            TokenKind::Sign => match token.text {
                "(" => {
                    let inner = self.expr()?;
                    self.expect(")", "')'", FOLLOWING);
                    Ok(inner)
                }
                "[" => self.list(token),
                "{" => self.map(token),
                "." => self.rooted_name(token),
                "-" | "!" => Ok(self.negative(token)),
                "true" => Ok(self.node(token.offset, ExprKind::Literal(Literal::Bool(true)))),
                "false" => Ok(self.node(token.offset, ExprKind::Literal(Literal::Bool(false)))),
                _ => Ok(self.node(token.offset, ExprKind::Literal(Literal::Null))),
            },
            _ => Ok(self.constant(token, token, false)),
        }
    }

    /// Parses a negative number. Nothing else is allowed when one sign follows another.
    fn negative(&mut self, sign: SyntaxToken<'s>) -> Expr {
        let number = self.peek();
        if sign.is("-") && matches!(number.kind, TokenKind::Int | TokenKind::Float) {
            self.next();
            return self.constant(sign, number, true);
        }
        let text = if number.kind == TokenKind::End { "" } else { number.text };
        self.syntax_error(number, format!("no viable alternative at input '{}{text}'", sign.text));
        self.skip_invalid()
    }

    /// Parses a number or quoted literal. `start` is the minus sign, if there is one.
    fn constant(&mut self, start: SyntaxToken<'s>, token: SyntaxToken<'s>, negative: bool) -> Expr {
        let text = token.text;
        let value = match token.kind {
            TokenKind::Int => {
                literal::int(text, negative).map(Literal::Int).ok_or("invalid int literal")
            }
            TokenKind::Uint => literal::uint(text).map(Literal::Uint).ok_or("invalid uint literal"),
            TokenKind::Float => {
                let value = text.parse::<f64>().ok().filter(|value| value.is_finite());
                let signed = value.map(|value| if negative { -value } else { value });
                signed.map(Literal::Double).ok_or("invalid double literal")
            }
            kind => literal::unquote(text, kind == TokenKind::Bytes),
        };
        match value {
            Ok(value) => self.node(start.offset, ExprKind::Literal(value)),
            Err(message) => self.report(start.offset, message),
        }
    }

    fn rooted_name(&mut self, dot: SyntaxToken<'s>) -> Parse<Expr> {
        if self.peek().kind != TokenKind::Identifier {
            let name = self.peek();
            self.no_field_name(dot, name);
            return Ok(self.skip_invalid());
        }
        let name = self.next();
        self.name(name, Some(dot))
    }

    /// Parses a variable, a function call, or an object literal that starts with its type name.
    fn name(&mut self, name: SyntaxToken<'s>, dot: Option<SyntaxToken<'s>>) -> Parse<Expr> {
        if let Some(open) = self.object_brace() {
            return self.object(name, dot, open);
        }
        let start = dot.unwrap_or(name).offset;
        let prefix = if dot.is_some() { "." } else { "" };
        let text = format!("{prefix}{}", name.text);
        let reserved = is_reserved(name.text);
        if let Some(open) = self.accept("(") {
            let id = self.id(open.offset);
            let args = self.arguments()?;
            if reserved {
                return Ok(self.report(start, format!("reserved identifier: {}", name.text)));
            }
            return Ok(self.call(id, &text, None, args));
        }
        if reserved {
            return Ok(self.report(start, format!("reserved identifier: {}", name.text)));
        }
        Ok(self.node(name.offset, ExprKind::Ident(text)))
    }

    /// Returns the index of the `{` token if one follows the current dotted name.
    fn object_brace(&self) -> Option<usize> {
        let mut at = self.at;
        while self.tokens[at].is(".") && self.tokens.get(at + 1)?.kind == TokenKind::Identifier {
            at += 2;
        }
        self.tokens[at].is("{").then_some(at)
    }

    fn object(
        &mut self,
        name: SyntaxToken<'s>,
        dot: Option<SyntaxToken<'s>>,
        open: usize,
    ) -> Parse<Expr> {
        let mut full = format!("{}{}", if dot.is_some() { "." } else { "" }, name.text);
        while self.at < open {
            full.push_str(self.next().text);
        }
        let brace = self.next();
        let id = self.id(brace.offset);
        let mut fields = Vec::new();
        while !self.peek().is("}") {
            let optional = self.accept("?").is_some();
            let is_name = |token: SyntaxToken<'_>| {
                matches!(token.kind, TokenKind::Identifier | TokenKind::Escaped)
            };
            let names = ExpectedTokens::of(&["'}'", "','", "'?'", "IDENTIFIER", "ESC_IDENTIFIER"]);
            if !is_name(self.peek()) {
                self.unexpected(names);
            }
            if !is_name(self.peek()) {
                break;
            }
            let name = self.next().text.trim_matches('`').to_owned();
            let Some(colon) = self.expect(":", "':'", PRIMARY) else { break };
            let id = self.id(colon.offset);
            let value = self.expr()?;
            fields.push(StructField { id, name, value, optional });
            if self.accept(",").is_none() {
                break;
            }
        }
        self.close("}", "'}'");
        Ok(Expr { id, kind: ExprKind::Struct(Box::new(Struct { name: full, fields })) })
    }

    fn list(&mut self, open: SyntaxToken<'s>) -> Parse<Expr> {
        let id = self.id(open.offset);
        let mut elements = Vec::new();
        if self.accept(",").is_none() {
            self.start(&["']'", "','", "'?'"]);
            while !self.peek().is("]") {
                let optional = self.accept("?").is_some();
                elements.push(Element { value: self.expr()?, optional });
                if self.is_last_element() {
                    break;
                }
            }
        }
        self.close("]", "']'");
        Ok(Expr { id, kind: ExprKind::List(elements) })
    }

    fn map(&mut self, open: SyntaxToken<'s>) -> Parse<Expr> {
        let id = self.id(open.offset);
        let mut entries = Vec::new();
        if self.accept(",").is_none() {
            self.start(&["'}'", "','", "'?'"]);
            while !self.peek().is("}") {
                let optional = self.accept("?").is_some();
                let key = self.expr()?;
                if self.expect(":", "':'", PRIMARY).is_none() {
                    break;
                }
                entries.push(MapEntry { key, value: self.expr()?, optional });
                if self.is_last_element() {
                    break;
                }
            }
        }
        self.close("}", "'}'");
        Ok(Expr { id, kind: ExprKind::Map(entries) })
    }

    /// Builds a call node, or expands the call if it is a macro.
    fn call(&mut self, id: Id, function: &str, target: Option<Expr>, args: Vec<Expr>) -> Expr {
        match macros::expand(self, id, function, target, args) {
            Ok(expanded) => expanded,
            Err((target, args)) => {
                let call = CallExpr { function: function.to_owned(), target, args };
                Expr { id, kind: ExprKind::Call(Box::new(call)) }
            }
        }
    }
}
