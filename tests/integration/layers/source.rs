//! What the checks read from the text of a source file: its child modules, items, `use` declarations and paths.

use proc_macro2::{TokenStream, TokenTree};
use std::collections::BTreeSet;
use syn::ext::IdentExt;
use syn::parse::{ParseStream, Parser};
use syn::visit::{self, Visit};
use syn::{Attribute, Expr, Ident, Item, ItemUse, Token, UseTree, Visibility};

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

pub fn parse(text: &str) -> syn::Result<Source> {
    let file = syn::parse_file(text)?;
    let mut collector = Collector::default();
    collector.visit_file(&file);
    for (attributes, name) in file.items.iter().map(attributes_and_name) {
        if !has_cfg_test(attributes) {
            collector.source.items.extend(name.map(Ident::to_string));
        }
    }
    Ok(collector.source)
}

#[derive(Default)]
struct Collector {
    source: Source,
    /// Within an item under `#[cfg(test)]`.
    is_test: bool,
}

impl Visit<'_> for Collector {
    fn visit_item(&mut self, item: &Item) {
        let (attributes, _) = attributes_and_name(item);
        let was_test = self.is_test;
        self.is_test |= has_cfg_test(attributes);
        visit::visit_item(self, item);
        self.is_test = was_test;
    }

    fn visit_item_mod(&mut self, module: &syn::ItemMod) {
        let name = module.ident.to_string();
        match module.content {
            None => self.source.children.push(Child { name, is_test: self.is_test }),
            Some(_) => assert!(self.is_test, "the checks do not know modules within a file, such as `{name}`"),
        }
        visit::visit_item_mod(self, module);
    }

    fn visit_item_use(&mut self, declaration: &ItemUse) {
        self.add_uses(&[], &declaration.tree, !matches!(declaration.vis, Visibility::Inherited));
    }

    fn visit_path(&mut self, path: &syn::Path) {
        let names: Vec<Ident> = path.segments.iter().map(|segment| segment.ident.clone()).collect();
        self.add_unless_variable(&names);
        visit::visit_path(self, path);
    }

    /// A constant in a pattern has the syntax of a new variable.
    fn visit_pat_ident(&mut self, pattern: &syn::PatIdent) {
        self.add_unless_variable(std::slice::from_ref(&pattern.ident));
        visit::visit_pat_ident(self, pattern);
    }

    fn visit_expr_call(&mut self, call: &syn::ExprCall) {
        if let Expr::Path(function) = &*call.func {
            self.add_callee(&function.path);
        }
        visit::visit_expr_call(self, call);
    }

    fn visit_macro(&mut self, call: &syn::Macro) {
        self.add_callee(&call.path);
        visit::visit_macro(self, call);
    }

    fn visit_token_stream(&mut self, tokens: &TokenStream) {
        let scan = |input: ParseStream| self.scan(input);
        scan.parse2(tokens.clone()).expect("any tokens can be scanned");
    }
}

impl Collector {
    /// Find the paths in the arguments of an attribute, or of a macro such as `select!`. These have no syntax tree.
    fn scan(&mut self, input: ParseStream) -> syn::Result<()> {
        while !input.is_empty() {
            if input.peek(Token![use]) && input.fork().parse::<ItemUse>().is_ok() {
                self.visit_item_use(&input.parse()?);
            } else if input.peek(Token![..]) {
                input.parse::<Token![..]>()?;
            } else if input.peek(Token![.]) && input.peek2(Ident) {
                // A field or a method.
                input.parse::<Token![.]>()?;
                input.parse::<Ident>()?;
            } else if input.peek(Ident::peek_any) {
                self.scan_path(input)?;
            } else if let TokenTree::Group(group) = input.parse()? {
                self.visit_token_stream(&group.stream());
            }
        }
        Ok(())
    }

    fn scan_path(&mut self, input: ParseStream) -> syn::Result<()> {
        let mut names = vec![Ident::parse_any(input)?];
        while input.peek(Token![::]) && input.peek3(Ident::peek_any) {
            input.parse::<Token![::]>()?;
            names.push(Ident::parse_any(input)?);
        }
        if input.peek(syn::token::Paren) || input.peek(Token![!]) {
            self.source.paths.push(self.path(&names));
        } else {
            self.add_unless_variable(&names);
        }
        Ok(())
    }

    fn add_unless_variable(&mut self, names: &[Ident]) {
        if names.len() > 1 || names[0].to_string().starts_with(char::is_uppercase) {
            self.source.paths.push(self.path(names));
        }
    }

    /// `visit_path` takes the single name of a function or a macro for a variable.
    fn add_callee(&mut self, path: &syn::Path) {
        if path.leading_colon.is_none() && path.segments.len() == 1 {
            self.source.paths.push(self.path(std::slice::from_ref(&path.segments[0].ident)));
        }
    }

    fn add_uses(&mut self, prefix: &[Ident], tree: &UseTree, is_public: bool) {
        let extended = |name: &Ident| [prefix, std::slice::from_ref(name)].concat();
        let (mut names, alias) = match tree {
            UseTree::Path(path) => return self.add_uses(&extended(&path.ident), &path.tree, is_public),
            UseTree::Group(group) => return group.items.iter().for_each(|tree| self.add_uses(prefix, tree, is_public)),
            UseTree::Name(leaf) => (extended(&leaf.ident), None),
            UseTree::Rename(leaf) => (extended(&leaf.ident), Some(leaf.rename.to_string())),
            UseTree::Glob(_) => (prefix.to_vec(), Some("*".to_owned())),
        };
        names.pop_if(|name| name == "self");
        let name = alias.unwrap_or_else(|| names.last().expect("a name").to_string());
        self.source.uses.push(Use { name, path: self.path(&names), is_public });
    }

    fn path(&self, names: &[Ident]) -> NamePath {
        let line = names.last().expect("a name").span().start().line;
        NamePath { line, names: names.iter().map(Ident::to_string).collect(), is_test: self.is_test }
    }
}

fn attributes_and_name(item: &Item) -> (&[Attribute], Option<&Ident>) {
    match item {
        Item::Const(item) => (&item.attrs, Some(&item.ident)),
        Item::Enum(item) => (&item.attrs, Some(&item.ident)),
        Item::Fn(item) => (&item.attrs, Some(&item.sig.ident)),
        Item::Macro(item) => (&item.attrs, item.ident.as_ref()),
        Item::Static(item) => (&item.attrs, Some(&item.ident)),
        Item::Struct(item) => (&item.attrs, Some(&item.ident)),
        Item::Trait(item) => (&item.attrs, Some(&item.ident)),
        Item::Type(item) => (&item.attrs, Some(&item.ident)),
        Item::Union(item) => (&item.attrs, Some(&item.ident)),
        Item::Impl(item) => (&item.attrs, None),
        Item::Mod(item) => (&item.attrs, None),
        Item::Use(item) => (&item.attrs, None),
        _ => (&[], None),
    }
}

fn has_cfg_test(attributes: &[Attribute]) -> bool {
    let mut conditions = attributes.iter().filter(|attribute| attribute.path().is_ident("cfg"));
    conditions.any(|condition| condition.parse_args::<Ident>().is_ok_and(|name| name == "test"))
}

#[test]
fn only_code_counts() {
    let text = "//! crate::a\n/* crate::b */ fn c() { \"crate::d\"; crate::f::g;\n\
        x.h(); <T>::i(); ::j::k; } #[cfg(test)]\nmod tests { type E = crate::l; }\nuse m::{self, n as o, p::*};";
    let source = parse(text).unwrap();
    let paths = source.paths.iter().map(|path| (path.line, path.names.join("::"), path.is_test));
    let expected = [(2, "crate::f::g", false), (3, "T", false), (3, "j::k", false), (4, "crate::l", true)];
    assert_eq!(paths.collect::<Vec<_>>(), expected.map(|(line, path, is_test)| (line, path.to_owned(), is_test)));
    let uses = source.uses.iter().map(|leaf| format!("{} = {}", leaf.name, leaf.path.names.join("::")));
    assert_eq!(uses.collect::<Vec<_>>(), ["m = m", "o = m::n", "* = m::p"]);
}

#[test]
fn paths_within_macros_count() {
    let source = parse("select! { x = crate::a::<B>(y.z(), 0..C) => { use d::{e, f}; g() } }").unwrap();
    let paths: Vec<String> = source.paths.iter().map(|path| path.names.join("::")).collect();
    assert_eq!(paths, ["select", "crate::a", "B", "C", "g"]);
    assert_eq!(source.uses.len(), 2);
}

#[test]
fn items_are_known_by_name() {
    let text = "mod a;\n#[cfg(test)]\nmod b;\npub const fn c(d: E) {}\nimpl F { fn g(self) -> [u8; 4] { h() } }\n\
        macro_rules! i { () => {} }\n#[cfg(test)]\nfn j() {}\nstatic K: L = 1;";
    let source = parse(text).unwrap();
    assert_eq!(
        source.children.iter().map(|child| (child.name.as_str(), child.is_test)).collect::<Vec<_>>(),
        [("a", false), ("b", true)]
    );
    assert_eq!(source.items, ["K", "c", "i"].map(str::to_owned).into());
    assert_eq!(
        source.paths.iter().map(|path| path.names[0].as_str()).collect::<Vec<_>>(),
        ["E", "F", "h", "macro_rules", "L"]
    );
}
