//! The import graph of a crate's files. Re-exports lead to the defining file; comments and unit
//! tests do not count. Method calls and glob imports are not resolved.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::{Path, PathBuf},
};

/// The files that each file imports, by module path.
type Graph = BTreeMap<String, BTreeSet<String>>;

/// The graph of the crate that has `dir`, and the prefix of the module paths in `dir`.
pub(super) fn of_directory(crates: &Path, dir: &str) -> (Graph, String) {
    let (name, below) = dir.split_once("/src").unwrap();
    let source = crates.join(name).join("src");
    let modules = sources(&source).into_iter().filter_map(|(path, text)| {
        let path = path.strip_prefix(&source).unwrap().with_extension("");
        let mut names = vec!["crate"];
        names.extend(path.iter().flat_map(|name| name.to_str()).filter(|name| *name != "lib"));
        let is_exempt = names.iter().any(|name| ["bin", "main", "testing", "tests"].contains(name));
        (!is_exempt).then(|| (names.join("::"), text))
    });
    let graph = graph(modules);
    let parent = format!("crate{below}/").replace('/', "::");
    assert!(graph.values().flatten().any(|module| module.starts_with(&parent)), "{dir} is unused");
    (graph, parent)
}

/// The files that are part of a cycle.
pub(super) fn cyclic(graph: &Graph) -> impl Iterator<Item = &String> {
    graph.keys().filter(|start| {
        let mut seen = BTreeSet::new();
        let mut pending = vec![*start];
        while let Some(module) = pending.pop() {
            pending.extend(graph[module].iter().filter(|next| seen.insert(*next)));
        }
        seen.contains(start)
    })
}

/// The Rust files at or below `path`, with their text.
pub(super) fn sources(path: &Path) -> Vec<(PathBuf, String)> {
    match fs::read_dir(path) {
        Ok(entries) => entries.flat_map(|entry| sources(&entry.unwrap().path())).collect(),
        Err(_) if path.extension().is_none_or(|extension| extension != "rs") => Vec::new(),
        Err(_) => vec![(path.to_owned(), fs::read_to_string(path).unwrap())],
    }
}

/// The paths in a file's `use` declarations, and the paths that it depends on.
#[derive(Default)]
struct File {
    declared: Vec<String>,
    used: Vec<String>,
}

fn graph(modules: impl Iterator<Item = (String, String)>) -> Graph {
    let files: BTreeMap<_, _> = modules.map(|(module, text)| (module, parse(&text))).collect();
    let imports = |(module, file): (&String, &File)| {
        let targets = file.used.iter().filter_map(|path| resolve(&files, module, path, 0));
        (module.clone(), targets.filter(|target| target != module).collect())
    };
    files.iter().map(imports).collect()
}

fn parse(text: &str) -> File {
    let mut file = File::default();
    let mut declaration = String::new();
    for line in text.lines().take_while(|line| !line.ends_with("mod tests {")) {
        let line = line.split("//").next().unwrap().trim();
        let is_use =
            line.starts_with("use ") || (line.starts_with("pub") && line.contains(" use "));
        if !is_use && declaration.is_empty() {
            // An exported macro's `$crate` paths are resolved in its caller, so they stay whole words.
            let words = line.split(|c: char| !c.is_alphanumeric() && !"_:$".contains(c));
            file.used.extend(words.filter(|word| !word.is_empty()).map(str::to_owned));
            continue;
        }
        declaration += line;
        if let Some((visibility, tree)) =
            declaration.strip_suffix(';').and_then(|it| it.split_once("use "))
        {
            file.declared.extend(expand(tree));
            file.used.extend(expand(tree).filter(|_| visibility.is_empty()));
            declaration.clear();
        }
    }
    file
}

/// Turns `a::{b, c}` into `a::b` and `a::c`.
fn expand(tree: &str) -> impl Iterator<Item = String> {
    let mut prefixes = Vec::new();
    tree.split_inclusive(['{', ',', '}']).filter_map(move |part| {
        let name = part.trim_end_matches(['{', ',', '}']).trim();
        let path = prefixes.concat() + name;
        match part.chars().last() {
            Some('{') => prefixes.push(name),
            Some('}') => drop(prefixes.pop()),
            _ => {}
        }
        (!name.is_empty() && !part.ends_with('{')).then(|| path.replace("::self", ""))
    })
}

/// The file that defines the item at `path`, as seen from `module`. An unknown name stays there.
fn resolve(files: &BTreeMap<String, File>, module: &str, path: &str, depth: u8) -> Option<String> {
    let (first, rest) = path.split_once("::").unwrap_or((path, ""));
    let child = format!("{module}::{first}");
    let next = |module: &str, path: &str| resolve(files, module, path, depth + 1);
    let mut declared = files.get(module)?.declared.iter();
    match (first, declared.find(|path| path.rsplit([':', ' ']).next() == Some(first))) {
        _ if first.is_empty() || depth > 16 => None,
        ("crate", _) => next("crate", rest),
        ("self", _) => next(module, rest),
        ("super", _) => next(module.rsplit_once("::")?.0, rest),
        (_, declared) if files.contains_key(&child) && (declared.is_none() || !rest.is_empty()) => {
            next(&child, rest)
        }
        (_, Some(path)) => {
            next(module, &format!("{}::{rest}", path.split(' ').next()?)).filter(|it| it != module)
        }
        _ => Some(module.to_owned()),
    }
}

#[test]
fn cycles_are_found_through_every_form_of_import() {
    let count = |code: &str| {
        let files = [("crate", "pub use a::A;"), ("crate::a", "b::f()"), ("crate::a::b", code)];
        cyclic(&graph(files.into_iter().map(|(name, code)| (name.into(), code.into())))).count()
    };
    for code in ["use super::A as B;", "crate::A::new()", "use crate::{a::{self}, c};\na::g()"] {
        assert_eq!(count(code), 2, "{code}");
    }
    assert_eq!(count("// super::A\nmod tests {\nuse super::A;"), 0);
}
