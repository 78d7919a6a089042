//! All modules, one for each file, and which of them import each other. The crates below `src` count as modules of
//! the main one, which exports them so.

use super::source::{Source, Use, parse};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::path::{Path, PathBuf};

/// By path, such as `raft::storage`; the crate itself has an empty one.
pub struct Modules(BTreeMap<String, Module>);

pub struct Module {
    pub file: PathBuf,
    pub source: Source,
    pub is_test: bool,
}

/// One module needs an item that another one defines.
pub struct Import {
    pub from: String,
    pub to: String,
    /// Where, for the reader of a failure.
    pub place: String,
}

impl Modules {
    /// Read `lib.rs`, the other crates, and all files that they lead to.
    pub fn read(directory: &Path) -> Modules {
        let mut modules = Modules(BTreeMap::new());
        for (name, inner) in crates(directory) {
            // The modules of `base` are exported one by one.
            let root = if name == "base" { "" } else { &name };
            modules.add(root, root.to_owned(), inner.join("mod.rs"), &inner, false);
        }
        modules.add("", String::new(), directory.join("lib.rs"), directory, false);
        assert!(modules.0.len() > 100, "found only {} source files", modules.0.len());
        modules
    }

    /// `root`: the path of the file's crate.
    fn add(&mut self, root: &str, path: String, file: PathBuf, directory: &Path, is_test: bool) {
        let text = std::fs::read_to_string(&file).unwrap_or_else(|e| panic!("cannot read {}: {e}", file.display()));
        let text = if path.is_empty() { text } else { as_one_crate(&text, root) };
        let source = parse(&text).unwrap_or_else(|e| panic!("cannot parse {}: {e}", file.display()));
        for child in &source.children {
            let file = directory.join(format!("{}.rs", child.name));
            let inner = directory.join(&child.name);
            let file = if file.exists() { file } else { inner.join("mod.rs") };
            self.add(root, join(&path, &child.name), file, &inner, is_test || child.is_test);
        }
        self.0.insert(path, Module { file, source, is_test });
    }

    pub fn iter(&self) -> impl Iterator<Item = (&String, &Module)> {
        self.0.iter()
    }

    /// Between modules of the product, one for each pair.
    pub fn imports(&self) -> Vec<Import> {
        let mut found = BTreeMap::new();
        for (from, module) in self.iter().filter(|(_, module)| !module.is_test) {
            // A name that is only passed on with `pub use` is no import.
            let uses = module.source.uses.iter().filter(|leaf| !leaf.is_public && leaf.name != "*");
            let uses = uses.map(|leaf| (&leaf.path, self.used(from, leaf, &[])));
            let paths = module.source.paths.iter().map(|path| (path, self.named(from, &path.names)));
            for (path, to) in uses.chain(paths).filter(|(path, _)| !path.is_test) {
                let place = format!("{}:{}: {}", module.file.display(), path.line, path.names.join("::"));
                if let Some(to) = to.filter(|to| to != from) {
                    let import = Import { from: from.clone(), to: to.clone(), place };
                    found.entry((from.clone(), to)).or_insert(import);
                }
            }
        }
        found.into_values().collect()
    }

    /// The module that defines the item with this path, as code in `from` writes it.
    fn named(&self, from: &str, names: &[String]) -> Option<String> {
        match absolute(from, names) {
            Some(names) => self.find("", &names, from),
            None => self.find(from, names, from),
        }
    }

    /// The module that defines what a `use` declaration of `from` leads to, with more names behind it.
    fn used(&self, from: &str, leaf: &Use, more: &[String]) -> Option<String> {
        let names = &leaf.path.names;
        let is_child = || self.0.contains_key(&join(from, &names[0]));
        let names = absolute(from, names).or_else(|| is_child().then(|| within(from, names)))?;
        self.find("", &[&names, more].concat(), from)
    }

    /// Look names up in a module, as far as `viewer` may see them.
    fn find(&self, module: &str, names: &[String], viewer: &str) -> Option<String> {
        let (name, rest) = names.split_first()?;
        let source = &self.0.get(module)?.source;
        let sees_all = module.is_empty() || viewer == module || viewer.starts_with(&format!("{module}::"));
        let uses = || source.uses.iter().filter(|leaf| !leaf.path.is_test && (leaf.is_public || sees_all));
        let child = join(module, name);
        if !rest.is_empty() && self.0.contains_key(&child) {
            return self.find(&child, rest, viewer);
        }
        (source.items.contains(name).then(|| module.to_owned()))
            .or_else(|| uses().filter(|leaf| leaf.name == *name).find_map(|leaf| self.used(module, leaf, rest)))
            .or_else(|| uses().filter(|leaf| leaf.name == "*").find_map(|leaf| self.used(module, leaf, names)))
    }
}

/// The names and directories of the crates in a directory.
pub fn crates(directory: &Path) -> impl Iterator<Item = (String, PathBuf)> + use<> {
    let entries = std::fs::read_dir(directory).expect("a directory").map(|entry| entry.expect("an entry"));
    let entries = entries.filter(|entry| entry.path().join("Cargo.toml").exists());
    entries.map(|entry| (entry.file_name().display().to_string(), entry.path()))
}

fn as_one_crate(text: &str, root: &str) -> String {
    let own = format!("crate::{}", join(root, ""));
    text.replace("crate::", &own).replace("keelfs_base::", "crate::").replace("keelfs_", "crate::")
}

/// Names from the root of the crate on, for a path that begins with `crate`, `super` or `self`.
pub fn absolute(from: &str, names: &[String]) -> Option<Vec<String>> {
    let (first, rest) = names.split_first()?;
    match first.as_str() {
        "crate" => Some(rest.to_vec()),
        "self" => absolute(from, rest).or_else(|| Some(within(from, rest))),
        "super" => {
            let parent = from.rsplit_once("::").map_or("", |(parent, _)| parent);
            absolute(parent, rest).or_else(|| Some(within(parent, rest)))
        }
        _ => None,
    }
}

fn within(module: &str, names: &[String]) -> Vec<String> {
    module.split("::").filter(|name| !name.is_empty()).map(str::to_owned).chain(names.iter().cloned()).collect()
}

fn join(module: &str, name: &str) -> String {
    if module.is_empty() { name.to_owned() } else { format!("{module}::{name}") }
}

/// The circles of imports, without those that contain all modules of a shorter one. Each begins and ends with its first
/// module by name.
pub fn circles(imports: &[Import]) -> Vec<Vec<String>> {
    let mut next: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    imports.iter().for_each(|import| next.entry(&import.from).or_default().push(&import.to));
    // The shortest circle through each import.
    let all: BTreeSet<Vec<&str>> =
        imports.iter().filter_map(|i| shortest_path(&next, &i.to, &i.from)).map(begin_with_smallest).collect();
    let sets: Vec<BTreeSet<&str>> = all.iter().map(|circle| circle.iter().copied().collect()).collect();
    let contains_other = |set: &BTreeSet<&str>| sets.iter().any(|other| other != set && other.is_subset(set));
    let minimal = all.iter().zip(&sets).filter(|(_, set)| !contains_other(set));
    minimal.map(|(circle, _)| circle.iter().chain(&circle[..1]).map(|module| (*module).to_owned()).collect()).collect()
}

fn begin_with_smallest(mut circle: Vec<&str>) -> Vec<&str> {
    let first = (0..circle.len()).min_by_key(|at| circle[*at]).unwrap_or_default();
    circle.rotate_left(first);
    circle
}

/// The shortest path from one module to another.
fn shortest_path<'a>(next: &BTreeMap<&'a str, Vec<&'a str>>, from: &'a str, to: &str) -> Option<Vec<&'a str>> {
    let (mut paths, mut seen) = (VecDeque::from([vec![from]]), BTreeSet::from([from]));
    while let Some(path) = paths.pop_front() {
        let last = *path.last()?;
        if last == to {
            return Some(path);
        }
        let unseen = next.get(last).into_iter().flatten().filter(|module| seen.insert(*module));
        paths.extend(unseen.map(|module| [path.as_slice(), &[*module]].concat()));
    }
    None
}

pub fn modules(texts: &[(&str, &str)]) -> Modules {
    let module = |text: &str| Module { file: "x.rs".into(), source: parse(text).unwrap(), is_test: false };
    Modules(texts.iter().map(|(path, text)| ((*path).to_owned(), module(text))).collect())
}

fn imports_of(texts: &[(&str, &str)]) -> Vec<String> {
    modules(texts).imports().iter().map(|import| format!("{} -> {}", import.from, import.to)).collect()
}

#[test]
fn a_name_leads_to_the_module_that_defines_it() {
    let root = ("", "mod r;");
    let base = ("r", "mod a; mod b; pub use a::{A, f}; use b::B; pub struct Own; fn g() { b::h() }");
    let a = ("r::a", "pub struct A; pub fn f() {}");
    for (text, expected) in [
        ("use super::A;", "r::a"),
        ("use super::{a::f as x, c};", "r::a"),
        ("use super::*; fn y(a: A) {}", "r::a"),
        ("fn y() { super::f(); }", "r::a"),
        ("fn y() { crate::r::a::A::new(); }", "r::a"),
        ("use super::a; fn y() { a::f(); }", "r::a"),
        ("use super::Own;", "r"),
        ("fn y() { self::super::Own; }", "r"),
        ("use super::*; fn y(own: Own, f: u8) { z.f(); }", "r"),
    ] {
        let b = format!("pub struct B; pub fn h() {{}} {text}");
        let expected = ["r -> r::b".to_owned(), format!("r::b -> {expected}")];
        assert_eq!(imports_of(&[root, base, a, ("r::b", &b)]), expected, "{text}");
    }
    let b = "#[cfg(test)]\nmod tests { use super::super::A; }\nuse super::*; pub struct B; fn h(f: u8) { f; x.f(); }";
    assert_eq!(imports_of(&[root, base, a, ("r::b", b)]), ["r -> r::b"]);
}

#[test]
fn paths_of_crates_become_paths_of_modules() {
    let text = "crate::a; keelfs_base::limits::B; keelfs_fs::C";
    assert_eq!(as_one_crate(text, "raft"), "crate::raft::a; crate::limits::B; crate::fs::C");
    assert_eq!(as_one_crate("crate::a", ""), "crate::a");
}

#[test]
fn circles_are_found() {
    let import = |(from, to): (&str, &str)| Import { from: from.into(), to: to.into(), place: String::new() };
    let found = |pairs: &[(&str, &str)]| -> Vec<String> {
        circles(&pairs.iter().copied().map(import).collect::<Vec<_>>())
            .iter()
            .map(|circle| circle.join(" -> "))
            .collect()
    };
    assert!(found(&[("a", "b"), ("b", "c"), ("a", "c")]).is_empty());
    assert_eq!(found(&[("b", "a"), ("a", "b"), ("a", "c")]), ["a -> b -> a"]);
    let around_corners = [("c", "a"), ("a", "b"), ("b", "c"), ("b", "d"), ("d", "b")];
    assert_eq!(found(&around_corners), ["a -> b -> c -> a", "b -> d -> b"]);
    assert_eq!(found(&[("a", "b"), ("b", "a"), ("b", "c"), ("c", "a")]), ["a -> b -> a"], "not the longer one");
}
