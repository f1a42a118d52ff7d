//! Finds dependencies between a crate's top-level modules by scanning its source for `crate::` and `super::` paths.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

/// Reports each file under `src` that is in no layer or imports a later one. Names that the crate root re-exports
/// belong to no layer, so they cannot be used to bypass the order. With a `folder`, this checks the imports within it.
pub(crate) fn violations(src: &Path, folder: Option<&str>, layers: &[&str]) -> Vec<String> {
    let (src, mut found) = (src.join(folder.unwrap_or_default()), Vec::new());
    for file in rust_files(&src) {
        let relative = file.strip_prefix(&src).unwrap();
        let module = relative.with_extension("");
        let module: Vec<&str> =
            module.iter().map(|part| part.to_str().unwrap()).filter(|part| *part != "mod").collect();
        if matches!(module[..], [] | ["lib" | "main"]) {
            continue;
        }
        let Some(layer) = layers.iter().position(|layer| *layer == module[0]) else {
            found.push(format!("{} is in no layer", relative.display()));
            continue;
        };
        let mut source = fs::read_to_string(&file).unwrap();
        if let Some(folder) = folder {
            source = source.replace("crate::", "outside::").replace(&format!("outside::{folder}::"), "crate::");
        }
        let forbidden =
            imported_modules(&source, module.len()).into_iter().filter(|name| !layers[..=layer].contains(name));
        found.extend(forbidden.map(|name| format!("{} imports {name}", relative.display())));
    }
    found.sort();
    found
}

/// The names at the crate root that `source` refers to. `depth` is the length of its module path.
pub(crate) fn imported_modules(source: &str, depth: usize) -> BTreeSet<&str> {
    let tokens = tokenize(source);
    let mut names = BTreeSet::new();
    // One entry per open brace: whether it opens an inline module.
    let mut braces = Vec::new();
    for (index, token) in tokens.iter().enumerate() {
        match &tokens[index..] {
            ["{", ..] => braces.push(index >= 2 && tokens[index - 2] == "mod"),
            ["}", ..] => _ = braces.pop(),
            ["crate", "::", path @ ..] => names.extend(first_segments(path)),
            path if *token == "super" => {
                let levels = path.chunks(2).take_while(|pair| *pair == ["super", "::"]).count();
                if levels == depth + braces.iter().filter(|is_module| **is_module).count() {
                    names.extend(first_segments(&path[2 * levels..]));
                }
            }
            _ => {}
        }
    }
    names
}

/// The first segment of a path, or of each path in a `{…}` group.
fn first_segments<'a>(path: &[&'a str]) -> Vec<&'a str> {
    if path[0] != "{" {
        return vec![path[0]];
    }
    let (mut names, mut open) = (Vec::new(), 0);
    for pair in path.windows(2) {
        open += i32::from(pair[0] == "{") - i32::from(pair[0] == "}");
        match (open, pair[0]) {
            (0, _) => break,
            (1, "{" | ",") if pair[1] != "}" => names.push(pair[1]),
            _ => {}
        }
    }
    names
}

/// Splits Rust source into words, `::` and single characters. Drops whitespace, comments and literals.
fn tokenize(mut rest: &str) -> Vec<&str> {
    let mut tokens = Vec::new();
    while let Some(first) = rest.chars().next() {
        if let Some(length) = comment_or_literal(rest) {
            rest = &rest[length..];
            continue;
        }
        let word = rest.find(|c: char| !c.is_alphanumeric() && c != '_').unwrap_or(rest.len());
        let (token, tail) = rest.split_at(if rest.starts_with("::") { 2 } else { word.max(first.len_utf8()) });
        if !first.is_whitespace() {
            tokens.push(token);
        }
        rest = tail;
    }
    tokens
}

/// The length of the comment, string or character literal that `text` starts with.
fn comment_or_literal(text: &str) -> Option<usize> {
    let through = |from: usize, end: &str| text[from..].find(end).map_or(text.len(), |at| from + at + end.len());
    if let Some(raw) = text.strip_prefix('r').or_else(|| text.strip_prefix("br")) {
        let quoted = raw.trim_start_matches('#');
        let end = format!("\"{}", &raw[..raw.len() - quoted.len()]);
        return quoted.starts_with('"').then(|| through(text.len() - quoted.len() + 1, &end));
    }
    match text.as_bytes() {
        [b'/', b'/', ..] => Some(through(2, "\n")),
        [b'/', b'*', ..] => Some(through(2, "*/")),
        [b'\'', b'\\', ..] => Some(through(3, "'")),
        [b'\'', _, b'\'', ..] => Some(3),
        bytes @ [b'"', ..] => {
            let mut at = 1;
            while bytes[at] != b'"' {
                at += if bytes[at] == b'\\' { 2 } else { 1 };
            }
            Some(at + 1)
        }
        _ => None,
    }
}

fn rust_files(directory: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    let files = paths.flat_map(|path| if path.is_dir() { rust_files(&path) } else { vec![path] });
    files.filter(|path| path.extension().is_some_and(|extension| extension == "rs")).collect()
}
