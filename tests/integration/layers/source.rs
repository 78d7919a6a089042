//! What the checks read from the text of a source file: its child modules, items, `use` declarations and paths.
//!
//! It reads tokens, because a syntax tree lacks the paths within macros such as `select!`.

use proc_macro2::{Delimiter, Spacing, TokenStream, TokenTree};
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
    let mut tokens = Vec::new();
    flatten(text.parse().expect("Rust"), &mut tokens);
    let mut parser = Parser { tokens: &tokens, at: 0, depth: 0, test_end: 0, source: Source::default() };
    while parser.at < parser.tokens.len() {
        parser.step();
    }
    parser.source
}

struct Parser<'a> {
    tokens: &'a [Token],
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
        self.tokens.get(self.at + ahead).map_or("", |token| &token.text)
    }

    fn before(&self, back: usize) -> &'a str {
        self.at.checked_sub(back).map_or("", |at| &self.tokens[at].text)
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
            match token.text.as_str() {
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

struct Token {
    text: String,
    line: usize,
}

/// Append the names, signs and brackets. Literals and lifetimes are left out.
fn flatten(stream: TokenStream, tokens: &mut Vec<Token>) {
    let mut trees = stream.into_iter().peekable();
    while let Some(tree) = trees.next() {
        let line = tree.span().start().line;
        let token = |text: &str| Token { text: text.into(), line };
        match tree {
            TokenTree::Group(group) => {
                let (open, close) = match group.delimiter() {
                    Delimiter::Brace => ("{", "}"),
                    Delimiter::Bracket => ("[", "]"),
                    _ => ("(", ")"),
                };
                tokens.push(token(open));
                flatten(group.stream(), tokens);
                tokens.push(token(close));
            }
            TokenTree::Punct(sign) if sign.as_char() == '\'' => drop(trees.next()),
            TokenTree::Punct(sign) if sign.spacing() == Spacing::Joint && ":.".contains(sign.as_char()) => {
                let is_doubled = trees.next_if(|next| next.to_string() == sign.to_string()).is_some();
                tokens.push(token(&sign.to_string().repeat(1 + usize::from(is_doubled))));
            }
            TokenTree::Literal(_) => {}
            other => tokens.push(token(&other.to_string())),
        }
    }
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
