//! What the checks read from the text of a source file: its child modules, items, `use` declarations and paths.
//!
//! This is no parser of Rust. It knows comments, strings, braces and `#[cfg(test)]`, and leaves the rest to the
//! compiler.

use std::collections::BTreeSet;

#[derive(Default)]
pub struct Source {
    /// Declared by `mod name;`.
    pub children: Vec<Child>,
    /// Names of the items at the top level of the file.
    pub items: BTreeSet<String>,
    pub uses: Vec<Use>,
    /// Paths outside of `use`. A single name is among them if it is capitalized or called.
    pub paths: Vec<NamePath>,
}

pub struct Child {
    pub name: String,
    pub is_test: bool,
}

/// One leaf of a `use` declaration.
pub struct Use {
    /// The name that it brings into the file; `*` for all.
    pub name: String,
    pub path: NamePath,
    pub is_public: bool,
}

pub struct NamePath {
    pub line: usize,
    pub names: Vec<String>,
    pub is_test: bool,
}

pub fn parse(text: &str) -> Source {
    let mut parser = Parser { tokens: tokens(text), at: 0, depth: 0, test_end: 0, source: Source::default() };
    while parser.at < parser.tokens.len() {
        parser.step();
    }
    parser.source
}

struct Parser<'a> {
    tokens: Vec<Token<'a>>,
    at: usize,
    /// Of brackets.
    depth: usize,
    /// Where the last item under `#[cfg(test)]` ends.
    test_end: usize,
    source: Source,
}

const TEST_ATTRIBUTE: [&str; 7] = ["#", "[", "cfg", "(", "test", ")", "]"];

impl<'a> Parser<'a> {
    fn step(&mut self) {
        if (0..TEST_ATTRIBUTE.len()).all(|ahead| self.text(ahead) == TEST_ATTRIBUTE[ahead]) {
            self.at += TEST_ATTRIBUTE.len();
            self.test_end = self.test_end.max(self.end_of_item());
            return;
        }
        match self.text(0) {
            "{" | "(" | "[" => self.depth += 1,
            "}" | ")" | "]" => self.depth -= 1,
            "use" if self.text(1) != "<" => return self.use_declaration(),
            "mod" => self.child(),
            "macro_rules" => self.item(2),
            "fn" | "struct" | "enum" | "union" | "trait" | "type" | "const" | "static" => self.item(1),
            text if is_name(text) => return self.path(),
            _ => {}
        }
        self.at += 1;
    }

    /// The token that is so many places ahead; empty after the last one.
    fn text(&self, ahead: usize) -> &'a str {
        self.tokens.get(self.at + ahead).map_or("", |token| token.text)
    }

    fn before(&self, back: usize) -> &'a str {
        self.at.checked_sub(back).map_or("", |at| self.tokens[at].text)
    }

    fn is_test(&self) -> bool {
        self.at < self.test_end
    }

    fn line(&self) -> usize {
        self.tokens.get(self.at).map_or(0, |token| token.line)
    }

    /// The end of the item that begins here.
    fn end_of_item(&self) -> usize {
        let mut depth = 0;
        for (at, token) in self.tokens.iter().enumerate().skip(self.at) {
            match token.text {
                "{" | "(" | "[" => depth += 1,
                "}" if depth == 1 => return at + 1,
                "}" | ")" | "]" => depth -= 1,
                ";" if depth == 0 => return at + 1,
                _ => {}
            }
        }
        self.tokens.len()
    }

    fn child(&mut self) {
        let (name, is_test) = (self.text(1).to_owned(), self.is_test());
        match self.text(2) {
            ";" => self.source.children.push(Child { name, is_test }),
            _ => assert!(is_test, "the checks do not know modules within a file, such as `{name}`"),
        }
        self.at += 1;
    }

    /// Skip to the item's name, so that it does not count as a path.
    fn item(&mut self, name_ahead: usize) {
        let name = self.text(name_ahead);
        if is_name(name) && name != "fn" {
            self.at += name_ahead;
            if self.depth == 0 && !self.is_test() {
                self.source.items.insert(name.to_owned());
            }
        }
    }

    fn path(&mut self) {
        let is_member = self.before(1) == "." || self.before(2) == ">" && self.before(1) == "::";
        let (line, is_test) = (self.line(), self.is_test());
        let mut names = vec![self.text(0).to_owned()];
        self.at += 1;
        while self.text(0) == "::" && is_name(self.text(1)) {
            names.push(self.text(1).to_owned());
            self.at += 2;
        }
        let is_capitalized = names[0].starts_with(char::is_uppercase);
        if !is_member && (names.len() > 1 || is_capitalized || ["(", "!"].contains(&self.text(0))) {
            self.source.paths.push(NamePath { line, names, is_test });
        }
    }

    fn use_declaration(&mut self) {
        let is_public = ["pub", ")"].contains(&self.before(1));
        self.at += 1;
        self.use_tree(Vec::new(), is_public);
    }

    fn use_tree(&mut self, mut names: Vec<String>, is_public: bool) {
        let (mut name, line, is_test) = (None, self.line(), self.is_test());
        loop {
            match self.text(0) {
                "{" => return self.use_group(&names, is_public),
                "," | "}" | ";" | "" => break,
                "*" => name = Some("*".to_owned()),
                "as" => {
                    name = Some(self.text(1).to_owned());
                    self.at += 1;
                }
                "::" => {}
                "self" if !names.is_empty() => {}
                text => names.push(text.to_owned()),
            }
            self.at += 1;
        }
        let name = name.or_else(|| names.last().cloned()).unwrap_or_default();
        self.source.uses.push(Use { name, path: NamePath { line, names, is_test }, is_public });
    }

    fn use_group(&mut self, names: &[String], is_public: bool) {
        self.at += 1;
        while !["}", ""].contains(&self.text(0)) {
            match self.text(0) {
                "," => self.at += 1,
                _ => self.use_tree(names.to_vec(), is_public),
            }
        }
        self.at += 1;
    }
}

fn is_name(text: &str) -> bool {
    text.starts_with(|c: char| c.is_alphabetic() || c == '_')
}

struct Token<'a> {
    text: &'a str,
    line: usize,
}

fn tokens(text: &str) -> Vec<Token<'_>> {
    let (mut tokens, mut rest, mut line) = (Vec::new(), text, 1);
    while !rest.is_empty() {
        let (length, is_code) = first_token(rest);
        let (text, after) = rest.split_at(length);
        if is_code {
            tokens.push(Token { text, line });
        }
        line += text.matches('\n').count();
        rest = after;
    }
    tokens
}

/// Its length in bytes, and whether it is code: blanks, comments, strings, characters and lifetimes are not.
fn first_token(text: &str) -> (usize, bool) {
    let until = |end: &str| text.find(end).map_or(text.len(), |at| at + end.len());
    let first = text.chars().next().map_or(0, char::len_utf8);
    match &text[..first] {
        _ if text.starts_with("//") => (until("\n"), false),
        _ if text.starts_with("/*") => (until("*/"), false),
        _ if raw_string(text).is_some() => (raw_string(text).unwrap_or_default(), false),
        "\"" => (1 + quoted(&text[1..], '"'), false),
        "'" if is_character(text) => (1 + quoted(&text[1..], '\''), false),
        "'" => (1 + name_length(&text[1..]), false),
        blank if blank.trim().is_empty() => (first, false),
        _ if text.starts_with("::") || text.starts_with("..") => (2, true),
        _ => (first.max(name_length(text)), true),
    }
}

fn name_length(text: &str) -> usize {
    text.find(|c: char| !c.is_alphanumeric() && c != '_').unwrap_or(text.len())
}

/// `'x'` and `'\n'`, but not `'static`.
fn is_character(text: &str) -> bool {
    let mut after = text.chars().skip(1);
    after.next() == Some('\\') || after.next() == Some('\'')
}

/// The length up to the closing quote, with it.
fn quoted(text: &str, quote: char) -> usize {
    let mut is_escaped = false;
    for (at, c) in text.char_indices() {
        match c {
            _ if is_escaped => is_escaped = false,
            '\\' => is_escaped = true,
            c if c == quote => return at + 1,
            _ => {}
        }
    }
    text.len()
}

/// The length of a string such as `r#"…"#`.
fn raw_string(text: &str) -> Option<usize> {
    let opening = text.strip_prefix("br").or_else(|| text.strip_prefix('r'))?;
    let content = opening.trim_start_matches('#');
    let closing = format!("\"{}", "#".repeat(opening.len() - content.len()));
    let end = content.strip_prefix('"')?.find(&closing)?;
    Some(text.len() - content.len() + 1 + end + closing.len())
}

#[test]
fn only_code_counts() {
    let text = "//! crate::a\n/* crate::b */ 'c: loop { \"\\\"crate::d\", r#\"\"crate::e\"#, '\"', '\\'', 'x' } crate::f::g;\n\
        x.h(); <T>::i(); ::j::k; #[cfg(test)]\nmod tests { crate::l(); }\nuse m::{self, n as o, p::*};";
    let source = parse(text);
    let paths = source.paths.iter().map(|path| (path.line, path.names.join("::"), path.is_test));
    let expected = [(2, "crate::f::g", false), (3, "T", false), (3, "j::k", false), (4, "crate::l", true)];
    assert_eq!(paths.collect::<Vec<_>>(), expected.map(|(line, path, is_test)| (line, path.to_owned(), is_test)));
    let uses = source.uses.iter().map(|leaf| format!("{} = {}", leaf.name, leaf.path.names.join("::")));
    assert_eq!(uses.collect::<Vec<_>>(), ["m = m", "o = m::n", "* = m::p"]);
}

#[test]
fn items_are_known_by_name() {
    let text = "mod a;\n#[cfg(test)]\nmod b;\npub const fn c(d: E) {}\nimpl F { fn g(self) -> [u8; 4] { h() } }\n\
        macro_rules! i { () => {} }\n#[cfg(test)]\nfn j() {}\nstatic K: L = 1;";
    let source = parse(text);
    assert_eq!(
        source.children.iter().map(|child| (child.name.as_str(), child.is_test)).collect::<Vec<_>>(),
        [("a", false), ("b", true)]
    );
    assert_eq!(source.items, ["K", "c", "i"].map(str::to_owned).into());
    assert_eq!(source.paths.iter().map(|path| path.names[0].as_str()).collect::<Vec<_>>(), ["E", "F", "h", "L"]);
}
