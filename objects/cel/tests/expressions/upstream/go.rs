//! A parser for Go literals. It covers only the syntax that upstream's test tables use.

/// A value parsed from Go source.
#[derive(Clone, Debug)]
pub(crate) enum Go {
    Text(String),
    Number(f64, Option<i128>),
    Name(String),
    Call(String, Vec<Go>),
    /// A composite literal: its elements with their optional keys.
    Composite(Vec<(Option<Go>, Go)>),
}

/// Returns the rows of the first test table after `start`, which are the elements of a slice of
/// structs.
pub(crate) fn rows(source: &str, start: &str) -> Vec<Go> {
    let at = source.find(start).expect("the function is there");
    let table = source[at..].find("}{\n").expect("a table follows") + at + 1;
    let mut reader = GoReader { rest: &source[table..] };
    reader.composite().elements()
}

impl Go {
    pub(crate) fn elements(&self) -> Vec<Go> {
        self.entries().into_iter().map(|(_, value)| value).collect()
    }

    /// Returns the elements with their keys. An element without a key gets the empty string.
    pub(crate) fn entries(&self) -> Vec<(Go, Go)> {
        let Go::Composite(elements) = self else { return Vec::new() };
        let nothing = Go::Text(String::new());
        let pairs = elements
            .iter()
            .map(|(key, value)| (key.clone().unwrap_or(nothing.clone()), value.clone()));
        pairs.collect()
    }

    /// Returns a field of a struct literal.
    pub(crate) fn field(&self, name: &str) -> Option<&Go> {
        let Go::Composite(elements) = self else { return None };
        let is_field = |key: &Option<Go>| matches!(key, Some(Go::Name(known)) if known == name);
        elements.iter().find(|(key, _)| is_field(key)).map(|(_, value)| value)
    }

    pub(crate) fn as_bool(&self) -> Option<bool> {
        match self {
            Go::Name(name) => name.parse().ok(),
            _ => None,
        }
    }

    pub(crate) fn as_u64(&self) -> Option<u64> {
        match self {
            Go::Number(_, whole) => u64::try_from((*whole)?).ok(),
            Go::Call(_, args) => args.first()?.as_u64(),
            Go::Name(name) if name == "math.MaxUint64" => Some(u64::MAX),
            _ => None,
        }
    }

    /// Returns the value of a string literal, or of a call to a known helper that builds a string.
    pub(crate) fn as_text(&self) -> Option<String> {
        match self {
            Go::Text(text) => Some(text.clone()),
            Go::Call(name, args) if name == "ValsEqualThemselvesAndDataLiteral" => {
                let parts: Option<Vec<String>> = args.iter().map(Go::as_text).collect();
                let [one, other, literal] = parts?.try_into().ok()?;
                Some(format!("{one} == {literal} && {literal} == {one} && {one} == {other}"))
            }
            Go::Call(name, args) if name == "fmt.Sprintf" => sprintf(args),
            _ => None,
        }
    }
}

/// Evaluates `fmt.Sprintf` for the few verbs that the test tables use.
fn sprintf(args: &[Go]) -> Option<String> {
    let mut out = String::new();
    let format = args.first()?.as_text()?;
    let mut args = args[1..].iter();
    let mut characters = format.chars();
    while let Some(character) = characters.next() {
        if character != '%' {
            out.push(character);
            continue;
        }
        match characters.next()? {
            'd' => out.push_str(&number(args.next()?)?.1?.to_string()),
            'f' => out.push_str(&format!("{:.6}", number(args.next()?)?.0)),
            's' | 'v' => out.push_str(&args.next()?.as_text()?),
            '%' => out.push('%'),
            _ => return None,
        }
    }
    Some(out)
}

/// Evaluates a number, including the type conversions around it.
pub(crate) fn number(value: &Go) -> Option<(f64, Option<i128>)> {
    let whole = |value: i128| Some((value as f64, Some(value)));
    match value {
        Go::Number(value, whole) => Some((*value, *whole)),
        Go::Name(name) => match name.as_str() {
            "math.MaxInt64" => whole(i64::MAX.into()),
            "math.MinInt64" => whole(i64::MIN.into()),
            "math.MaxInt32" => whole(i32::MAX.into()),
            "math.MaxFloat64" => Some((f64::MAX, None)),
            "math.MaxFloat32" => Some((f32::MAX.into(), None)),
            _ => None,
        },
        Go::Call(name, args) if matches!(name.as_str(), "float64" | "float32") => {
            Some((number(args.first()?)?.0, None))
        }
        Go::Call(name, args) if name.starts_with("int") || name.starts_with("uint") => {
            number(args.first()?)
        }
        _ => None,
    }
}

struct GoReader<'s> {
    rest: &'s str,
}

impl GoReader<'_> {
    fn blanks(&mut self) {
        loop {
            self.rest = self.rest.trim_start();
            match self.rest.strip_prefix("//") {
                Some(comment) => self.rest = comment.split_once('\n').map_or("", |(_, rest)| rest),
                None => return,
            }
        }
    }

    fn accept(&mut self, sign: &str) -> bool {
        self.blanks();
        let rest = self.rest.strip_prefix(sign);
        self.rest = rest.unwrap_or(self.rest);
        rest.is_some()
    }

    fn take_while(&mut self, accept: impl Fn(char) -> bool) -> String {
        let end = self.rest.find(|c| !accept(c)).unwrap_or(self.rest.len());
        let (taken, rest) = self.rest.split_at(end);
        self.rest = rest;
        taken.to_owned()
    }

    /// Skips to the end of the bracketed text that starts here.
    fn skip_brackets(&mut self) {
        let mut depth = 0;
        while let Some(character) = self.rest.chars().next() {
            if matches!(character, '"' | '`') {
                self.text();
                continue;
            }
            self.rest = &self.rest[character.len_utf8()..];
            depth += i32::from(matches!(character, '{' | '(' | '['));
            depth -= i32::from(matches!(character, '}' | ')' | ']'));
            if depth == 0 {
                return;
            }
        }
    }

    fn text(&mut self) -> String {
        if let Some(raw) = self.rest.strip_prefix('`') {
            let (text, rest) = raw.split_once('`').expect("it is closed");
            self.rest = rest;
            return text.to_owned();
        }
        let mut end = 1;
        while !self.rest[end..].starts_with('"') {
            let escapes = self.rest[end..].starts_with('\\');
            end += self.rest[end..].chars().next().map_or(1, char::len_utf8) + usize::from(escapes);
        }
        let (quoted, rest) = self.rest.split_at(end + 1);
        self.rest = rest;
        serde_json::from_str(quoted).unwrap_or_else(|_| quoted.trim_matches('"').to_owned())
    }

    fn value(&mut self) -> Go {
        let mut value = self.operand();
        while self.accept("+") {
            value = match (value, self.operand()) {
                (Go::Text(one), Go::Text(other)) => Go::Text(one + &other),
                _ => Go::Name("sum".to_owned()),
            };
        }
        value
    }

    fn operand(&mut self) -> Go {
        self.blanks();
        while self.accept("&") || self.accept("*") {}
        match self.rest.chars().next() {
            Some('"' | '`') => Go::Text(self.text()),
            Some('-' | '0'..='9') => self.number(),
            Some('{') => self.composite(),
            Some('[') => {
                self.skip_brackets();
                match self.operand() {
                    Go::Composite(elements) if elements.is_empty() => {
                        Go::Name("empty list".to_owned())
                    }
                    elements => elements,
                }
            }
            Some('(') => {
                self.accept("(");
                let value = self.value();
                self.accept(")");
                value
            }
            _ => self.named(),
        }
    }

    fn number(&mut self) -> Go {
        let digits = self.take_while(|c| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_'));
        let digits = digits.replace('_', "");
        Go::Number(digits.parse().unwrap_or(f64::NAN), digits.parse().ok())
    }

    /// Parses a name and any arguments, type brackets or composite literal that follow it.
    fn named(&mut self) -> Go {
        let name = self.take_while(|c| c.is_alphanumeric() || matches!(c, '_' | '.'));
        assert!(!name.is_empty(), "not read: {}", self.rest.get(..80).unwrap_or(self.rest));
        if name == "func" {
            self.skip_to_body();
            return Go::Name(name);
        }
        if name == "interface" || name == "struct" {
            self.skip_brackets();
        }
        match self.rest.chars().next() {
            Some('[') if name == "map" => {
                self.skip_brackets();
                self.operand()
            }
            Some('(') => {
                self.accept("(");
                let mut args = Vec::new();
                while !self.accept(")") {
                    args.push(self.value());
                    self.accept(",");
                }
                Go::Call(name, args)
            }
            Some('{') => self.composite(),
            _ => Go::Name(name),
        }
    }

    fn skip_to_body(&mut self) {
        while !self.rest.starts_with('{') {
            self.rest = &self.rest[1..];
        }
        self.skip_brackets();
    }

    fn composite(&mut self) -> Go {
        assert!(self.accept("{"), "not read: {}", self.rest.get(..80).unwrap_or(self.rest));
        let mut elements = Vec::new();
        while !self.accept("}") {
            let first = self.value();
            let element =
                if self.accept(":") { (Some(first), self.value()) } else { (None, first) };
            elements.push(element);
            self.accept(",");
        }
        Go::Composite(elements)
    }
}
