//! Imports go one way: between the top-level modules as the table of `docs/architecture.md` says, inside a module
//! without circles, and from its later layers to earlier ones. Some foreign crates live in one module only.
//!
//! The tables are read from the documentation, so they cannot drift from what is tested. Tests may use any module.

mod modules;
mod source;

use modules::{Import, Module, Modules, absolute, circles, crates};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

/// Crates that only one module may name.
const FOREIGN_CRATES: &[(&str, &str)] = &[
    ("bincode", "codec"),
    ("openraft", "raft"),
    ("fuser", "fuse"),
    ("rustls", "net"),
    ("rcgen", "net"),
    ("webpki", "net"),
];
/// The modules that must list their layers. The list of any other module is checked too.
const LAYERED: &[&str] = &["cli", "client", "fs", "fuse", "log", "machine", "protocol", "proxy", "raft", "server"];
/// Circles that are allowed, each with its reason.
const ALLOWED_CIRCLES: &[(&str, &str)] = &[];

static MODULES: LazyLock<Modules> = LazyLock::new(|| Modules::read(&source()));
/// Open to all modules: those of the crate `base`, except `codec`, which has a row in the table.
static COMMON: LazyLock<BTreeSet<String>> = LazyLock::new(|| {
    let base = source::parse(&read("base/mod.rs")).expect("Rust");
    base.children.into_iter().map(|child| child.name).filter(|name| name != "codec").collect()
});

type Table = BTreeMap<String, BTreeSet<String>>;

#[test]
fn every_module_imports_only_what_the_table_allows() {
    let broken = forbidden_imports(&MODULES, &table(&read("../docs/architecture.md")));
    assert!(broken.is_empty(), "{}", broken.join("\n"));
}

#[test]
fn foreign_crates_stay_in_their_module() {
    let broken = misplaced_crates(&MODULES);
    assert!(broken.is_empty(), "{}", broken.join("\n"));
}

#[test]
fn the_table_names_the_modules_that_exist() {
    let modules = &MODULES;
    let declared: BTreeSet<&str> = modules.iter().map(|(path, _)| top(path)).filter(|name| is_in_table(name)).collect();
    let table = table(&read("../docs/architecture.md"));
    assert_eq!(declared, table.keys().map(String::as_str).collect());
}

#[test]
fn modules_do_not_import_each_other_in_circles() {
    let imports = MODULES.imports();
    let found: BTreeMap<String, Vec<String>> =
        circles(&imports).into_iter().map(|circle| (circle.join(" -> "), places(&circle, &imports))).collect();
    let is_allowed = |circle: &&String| ALLOWED_CIRCLES.iter().any(|(allowed, _)| allowed == *circle);
    let broken = found.keys().filter(|circle| !is_allowed(circle));
    let broken: Vec<String> = broken.map(|circle| format!("{circle}\n    {}", found[circle].join("\n    "))).collect();
    assert!(broken.is_empty(), "modules import each other:\n{}", broken.join("\n"));
    let unused = ALLOWED_CIRCLES.iter().filter(|(circle, _)| !found.contains_key(*circle));
    let unused: Vec<&str> = unused.map(|(circle, _)| *circle).collect();
    assert!(unused.is_empty(), "these circles are gone; delete them from ALLOWED_CIRCLES:\n{}", unused.join("\n"));
}

#[test]
fn layers_import_only_themselves_and_earlier_ones() {
    let (modules, imports) = (&MODULES, MODULES.imports());
    for (name, module) in modules.iter().filter(|(path, _)| *path == top(path) && is_in_table(path)) {
        let layers = layers(&std::fs::read_to_string(&module.file).expect("a source file"));
        if layers.is_empty() && !LAYERED.contains(&name.as_str()) {
            continue;
        }
        let declared = modules.iter().filter(|(_, module)| !module.is_test).filter_map(|(path, _)| part_of(name, path));
        assert_eq!(
            declared.collect::<BTreeSet<_>>(),
            layers.keys().map(String::as_str).collect(),
            "{name}: modules, rows"
        );
        let broken = upward_imports(name, &imports, &layers);
        assert!(broken.is_empty(), "{}", broken.join("\n"));
    }
}

#[test]
fn every_folder_has_its_module_in_mod_rs() {
    let modules = &MODULES;
    let files = modules.iter().map(|(_, module)| &module.file);
    let beside: Vec<_> = files.filter(|file| file.with_extension("").is_dir()).collect();
    assert!(beside.is_empty(), "{beside:?}");
}

/// No build has the deliberate bugs unless it asks for them.
#[test]
fn no_feature_is_a_default() {
    for name in crates(&source()).map(|(name, _)| name).chain(["..".into()]) {
        let mut manifest: toml::Table = read(&format!("{name}/Cargo.toml")).parse().expect("Cargo.toml");
        assert!(manifest.remove("features").is_none_or(|features| features.get("default").is_none()), "{name}");
        assert!(!manifest.to_string().contains("\"bugs\""), "{name} asks for the bugs");
    }
}

/// The checks above find what they look for.
#[test]
fn violations_are_found() {
    let a = "use crate::{a::x, b::{Y, Z},\nc};\nfn f() { crate::limits::L; super::d::e(); openraft::g() }\n\
        #[cfg(test)]\nmod tests { fn t() { crate::e::h(); ::fuser::Session } }\n// crate::e::f";
    let modules = modules::modules(&[("a", a), ("b", "use bincode::x;"), ("codec", "use bincode::x;")]);
    let table = table("| `a` | x | `b` |\n| `b` | x | nothing of ours |\n| `codec` | x | all |");
    let expected = ["x.rs:2: `a` may not import `c`", "x.rs:3: `a` may not import `d`"];
    assert_eq!(forbidden_imports(&modules, &table), expected);
    let expected = ["x.rs:3: openraft belongs in `raft` only", "x.rs:5: fuser belongs in `fuse` only"];
    assert_eq!(misplaced_crates(&modules)[..2], expected);
    assert_eq!(misplaced_crates(&modules)[2..], ["x.rs:1: bincode belongs in `codec` only"]);
}

#[test]
fn tables_are_read() {
    let table = table(
        "| `fs` | a | nothing of ours |\n| `node` | a | all but `cli` |\n| `cli` | b | all |\n| `net` | c | `fs` |",
    );
    assert!(table["fs"].is_empty());
    assert_eq!(table["net"], BTreeSet::from(["fs".to_owned()]));
    assert!(table["node"].contains("net") && !table["node"].contains("cli"));
    assert!(table["cli"].contains("node"));

    let layers =
        layers("//! | layer | modules | |\n//! |---|---|---|\n//! | 1 | `types`, `log` | `x` |\n//! | 2 | `peers` | |");
    assert_eq!(layers, [("log", 1), ("peers", 2), ("types", 1)].map(|(name, layer)| (name.to_owned(), layer)).into());
    let import = |from: &str, to: &str| Import { from: from.into(), to: to.into(), place: "x.rs:1: y".into() };
    let imports = [
        import("raft::peers::link", "raft::types"),
        import("raft::types", "raft::log"),
        import("raft::log", "raft::peers"),
    ];
    assert_eq!(upward_imports("raft", &imports, &layers), ["x.rs:1: y: `log` is in layer 1, `peers` in layer 2"]);
}

fn forbidden_imports(modules: &Modules, table: &Table) -> Vec<String> {
    let mut broken = Vec::new();
    for (path, module) in modules.iter().filter(|(path, module)| is_in_table(top(path)) && !module.is_test) {
        let name = top(path);
        let allowed = table.get(name).unwrap_or_else(|| panic!("the architecture has no row for the module {name:?}"));
        for named in paths(module).filter(|named| !named.is_test) {
            let Some(imported) = absolute(path, &named.names).and_then(|names| names.first().cloned()) else {
                continue;
            };
            if imported != name && !COMMON.contains(&imported) && !allowed.contains(&imported) {
                let place = format!("{}:{}", module.file.display(), named.line);
                broken.push(format!("{place}: `{name}` may not import `{imported}`"));
            }
        }
    }
    broken
}

fn misplaced_crates(modules: &Modules) -> Vec<String> {
    let mut broken = Vec::new();
    for (path, module) in modules.iter() {
        for named in paths(module) {
            for (foreign, home) in FOREIGN_CRATES {
                if top(path) != *home && named.names.iter().any(|name| name == foreign) {
                    let place = format!("{}:{}", module.file.display(), named.line);
                    broken.push(format!("{place}: {foreign} belongs in `{home}` only"));
                }
            }
        }
    }
    broken
}

fn paths(module: &Module) -> impl Iterator<Item = &source::NamePath> {
    module.source.uses.iter().map(|leaf| &leaf.path).chain(&module.source.paths)
}

/// One line of source for each step of a circle.
fn places(circle: &[String], imports: &[Import]) -> Vec<String> {
    let step = |pair: &[String]| imports.iter().find(|import| import.from == pair[0] && import.to == pair[1]);
    circle.windows(2).filter_map(step).map(|import| import.place.clone()).collect()
}

fn upward_imports(name: &str, imports: &[Import], layers: &BTreeMap<String, u32>) -> Vec<String> {
    let mut broken = Vec::new();
    for import in imports {
        let (Some(from), Some(to)) = (part_of(name, &import.from), part_of(name, &import.to)) else { continue };
        if layers[from] < layers[to] {
            let place = &import.place;
            broken.push(format!("{place}: `{from}` is in layer {}, `{to}` in layer {}", layers[from], layers[to]));
        }
    }
    broken
}

/// `raft::members::roster` → `members`.
fn part_of<'p>(name: &str, path: &'p str) -> Option<&'p str> {
    path.strip_prefix(name)?.strip_prefix("::")?.split("::").next()
}

fn top(path: &str) -> &str {
    path.split("::").next().unwrap_or_default()
}

fn is_in_table(name: &str) -> bool {
    !name.is_empty() && !COMMON.contains(name)
}

/// Rows `| `module` | … | may import |` of the architecture.
fn table(text: &str) -> Table {
    let rows: Vec<(String, String)> = text.lines().filter_map(row).collect();
    let all: BTreeSet<String> = rows.iter().map(|(name, _)| name.clone()).collect();
    assert!(!all.is_empty(), "the architecture holds no table of modules");
    rows.into_iter().map(|(name, rule)| (name, allowed(&rule, &all))).collect()
}

fn row(line: &str) -> Option<(String, String)> {
    let cells: Vec<&str> = line.strip_prefix("| `")?.trim_end().trim_end_matches('|').split(" | ").collect();
    let name = cells.first()?.strip_suffix("`").filter(|_| cells.len() == 3)?;
    Some((name.to_owned(), cells.last()?.trim().to_owned()))
}

fn allowed(rule: &str, all: &BTreeSet<String>) -> BTreeSet<String> {
    let named: BTreeSet<String> = quoted(rule).flat_map(|words| words.split(' ')).map(str::to_owned).collect();
    assert!(named.is_subset(all), "the rule {rule:?} names a module that is not in the table");
    match rule {
        "nothing of ours" => BTreeSet::new(),
        "all" => all.clone(),
        _ if rule.starts_with("all but ") => all.difference(&named).cloned().collect(),
        _ => named,
    }
}

/// Rows `| 3 | `module`, `module` | … |` of the first comment of a module: the layer of each module.
fn layers(text: &str) -> BTreeMap<String, u32> {
    let mut layers = BTreeMap::new();
    for line in text.lines() {
        let mut cells = line
            .trim_start_matches(['/', '!'])
            .strip_prefix(" |")
            .into_iter()
            .flat_map(|row| row.split('|'))
            .map(str::trim);
        let Some(layer) = cells.next().and_then(|cell| cell.parse().ok()) else { continue };
        for module in quoted(cells.next().unwrap_or_default()) {
            assert!(layers.insert(module.to_owned(), layer).is_none(), "`{module}` is in two layers");
        }
    }
    layers
}

/// What stands in backquotes.
fn quoted(text: &str) -> impl Iterator<Item = &str> {
    text.split('`').skip(1).step_by(2)
}

fn source() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("src")
}

fn read(file: &str) -> String {
    let path = source().join(file);
    std::fs::read_to_string(&path).unwrap_or_else(|e| panic!("cannot read {}: {e}", path.display()))
}
