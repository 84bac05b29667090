//! What documents point at.

use std::collections::HashSet;

use crate::source::{File, Tree, root};

/// Finds links and paths in backticks that do not exist.
pub(crate) fn dead_links(tree: &Tree, file: &File) -> Vec<String> {
    let mut complaints = Vec::new();
    for (at, line) in file.text.lines().enumerate() {
        for target in targets(line) {
            if !exists(tree, &file.path, &target) {
                complaints
                    .push(file.complain(at + 1, format!("`{target}` does not exist: fix or remove it")));
            }
        }
    }
    complaints
}

/// Finds paths of the manual's pages that do not exist, in any text.
pub(crate) fn dead_pages(tree: &Tree, file: &File) -> Vec<String> {
    let is_in_path = |c: char| c.is_alphanumeric() || "/._-".contains(c);
    let is_page = |word: &str| word.starts_with("docs/") || word.starts_with("member/docs/");
    let mut complaints = Vec::new();
    for (number, line) in (1..).zip(file.text.lines()) {
        let words = line.split(|c| !is_in_path(c)).map(|word| word.trim_end_matches('.'));
        for page in words.filter(|word| is_page(word) && word.ends_with(".md")) {
            if !tree.documents().any(|document| document.path == page) {
                complaints.push(file.complain(number, format!("`{page}` does not exist: fix or remove it")));
            }
        }
    }
    complaints
}

/// Finds links to headings that do not exist.
pub(crate) fn dead_headings(tree: &Tree, file: &File) -> Vec<String> {
    let mut complaints = Vec::new();
    for (at, line) in file.text.lines().enumerate() {
        for (path, heading) in links(line).filter_map(|link| link.split_once('#')) {
            let folder = file.path.rsplit_once('/').map_or("", |(folder, _)| folder);
            let target = match path {
                "" => file.path.clone(),
                _ => clean(&format!("{folder}/{path}")),
            };
            let document = tree.documents().find(|document| document.path == target);
            if document.is_some_and(|document| !headings(document).any(|known| known == heading)) {
                complaints.push(file.complain(at + 1, format!("{target} has no heading `{heading}`")));
            }
        }
    }
    complaints
}

/// Finds commit hashes, which mean nothing to the user of a release. A command may pass one to `--commit`.
pub(crate) fn commit_hashes(file: &File) -> Vec<String> {
    if file.path == "docs/upgrade.md" {
        return Vec::new();
    }
    let mut complaints = Vec::new();
    for (number, line) in (1..).zip(file.text.lines()) {
        for hash in line.split(|c: char| !c.is_alphanumeric()).filter(|word| is_hash(word)) {
            if !line.contains(&format!("--commit {hash}")) {
                complaints.push(file.complain(number, format!("`{hash}`: name the version instead")));
            }
        }
    }
    complaints
}

/// Hexadecimal, and neither a number nor a word. IDs of members and clusters have other lengths.
fn is_hash(word: &str) -> bool {
    matches!(word.len(), 7..=12 | 40)
        && word.chars().all(|c| matches!(c, '0'..='9' | 'a'..='f'))
        && word.contains(char::is_numeric)
        && word.contains(char::is_alphabetic)
}

/// The headings of a document as links name them.
fn headings(document: &File) -> impl Iterator<Item = String> {
    let titles = document.text.lines().filter(|line| line.starts_with('#'));
    titles.map(|title| {
        let kept = |c: &char| c.is_alphanumeric() || " -_".contains(*c);
        let name: String = title.trim_start_matches('#').trim().chars().filter(kept).collect();
        name.to_lowercase().replace(' ', "-")
    })
}

/// A path without `..`.
pub(crate) fn clean(path: &str) -> String {
    let mut parts = Vec::new();
    for part in path.split('/').filter(|part| !part.is_empty()) {
        match part {
            ".." => _ = parts.pop(),
            _ => parts.push(part),
        }
    }
    parts.join("/")
}

pub(crate) fn function_names(tree: &Tree) -> HashSet<&str> {
    let declarations = tree.rust().flat_map(|file| file.text.split("fn ").skip(1));
    declarations.filter_map(|rest| Some(rest.split_once('(')?.0)).collect()
}

/// Tests that a table at the top of a file of tests names and that are not there.
pub(crate) fn dead_tests(functions: &HashSet<&str>, file: &File) -> Vec<String> {
    let in_table = |line: &&str| line.starts_with("//! |");
    let named = file.text.lines().enumerate().filter(|(_, line)| in_table(line));
    let mut complaints = Vec::new();
    for (at, line) in named {
        for name in line.split('`').skip(1).step_by(2).filter(|name| is_test_name(name)) {
            if !functions.contains(name) {
                complaints
                    .push(file.complain(at + 1, format!("there is no test `{name}`: fix or remove it")));
            }
        }
    }
    complaints
}

/// Rust code of a document that is not that of the example, and a document without any.
pub(crate) fn excerpts(document: &File, example: &File) -> Vec<String> {
    let mut complaints = Vec::new();
    let blocks = rust_blocks(document);
    if blocks.is_empty() {
        complaints.push(document.complain(1, format!("it shows no code: copy some from {}", example.path)));
    }
    for (line, code) in blocks {
        if !example.text.contains(code) {
            complaints
                .push(document.complain(line, format!("this code is not in {}: copy it", example.path)));
        }
    }
    complaints
}

/// The code between fences that begin with `rust`, each with the line of its fence.
fn rust_blocks(document: &File) -> Vec<(usize, &str)> {
    let text = &document.text;
    let starts = text.match_indices("```rust").map(|(at, _)| at);
    let block = |at: usize| {
        let code = text[at..].split_once('\n').map_or("", |(_, rest)| rest);
        (text[..at].lines().count() + 1, code.split("```").next().unwrap_or_default())
    };
    starts.map(block).collect()
}

/// Lower-case words, several of them.
fn is_test_name(name: &str) -> bool {
    name.contains('_') && name.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '_')
}

pub(crate) fn links(line: &str) -> impl Iterator<Item = &str> {
    line.split("](").skip(1).filter_map(|rest| rest.split(')').next())
}

/// Links `](target)`, and code that is one path of ours.
fn targets(line: &str) -> Vec<String> {
    let mut found = Vec::new();
    for link in links(line) {
        let path = link.split('#').next().unwrap_or_default();
        if !path.is_empty() && !path.contains("://") {
            found.push(path.to_owned());
        }
    }
    for code in line.split('`').skip(1).step_by(2) {
        let path = code.split(' ').next().unwrap_or_default();
        let ours = [
            "src/",
            "tests/",
            "perf/",
            "benches/",
            "examples/",
            "member/",
            "openraft/",
            "raft_server/",
            ".ci/",
        ];
        let is_plain = path.chars().all(|c| c.is_alphanumeric() || "/._-".contains(c));
        // What git ignores is made by commands.
        if is_plain && ours.iter().any(|folder| path.starts_with(folder)) && !path.starts_with("perf/results")
        {
            found.push(path.to_owned());
        }
    }
    found
}

fn exists(tree: &Tree, document: &str, target: &str) -> bool {
    let folder = document.rsplit_once('/').map_or("", |(folder, _)| folder);
    let target = target.trim_end_matches('/');
    let listed =
        |path: &str| tree.files.iter().any(|f| f.path == path || f.path.starts_with(&format!("{path}/")));
    let candidates = [target.to_owned(), format!("{folder}/{target}")];
    candidates.iter().any(|path| listed(path) || root().join(path).exists())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_commit_hash_is_found_outside_the_upgrade_guide() {
        let count = |path, text| commit_hashes(&File::new(path, text)).len();
        assert_eq!(count("README.md", "since `03b039b` (commit bc0ce962)"), 2);
        assert_eq!(count("README.md", "67108864 defaced 3b6b019bd14b6318 --commit 03b039b"), 0);
        assert_eq!(count("docs/upgrade.md", "03b039b"), 0);
    }

    #[test]
    fn a_missing_test_named_in_a_table_is_found() {
        let text =
            "//! | row | `it_is_there`, `it_is_not`, `Other` |\n//! `not_in_a_table`\nfn it_is_there() {}";
        let tree = Tree { files: vec![File::new("tests/x.rs", text)] };
        assert_eq!(dead_tests(&function_names(&tree), &tree.files[0]).len(), 1);
    }

    #[test]
    fn code_that_is_not_the_examples_is_found() {
        let example = File::new("examples/x.rs", "use a;\n\nfn b() {}\n");
        let count = |text| excerpts(&File::new("README.md", text), &example).len();
        assert_eq!(count("```sh\nrun\n```\n```rust,no_run\nfn b() {}\n```\n"), 0);
        assert_eq!(count("```rust\nfn b() {}\n```\n```rust\nfn c() {}\n```\n"), 1);
        assert_eq!(count("```sh\nrun\n```\n"), 1);
    }

    #[test]
    fn a_path_that_leads_nowhere_is_found() {
        let tree = Tree { files: vec![File::new("src/runtime/core.rs", "")] };
        let count = |text| dead_links(&tree, &File::new("README.md", text)).len();
        assert_eq!(count("see `src/runtime/core.rs`, `src/runtime/` and [it](src/runtime/core.rs#x)"), 0);
        assert_eq!(count("see `src/runtime/gone.rs`"), 1);
        assert_eq!(count("see [it](GONE.md)"), 1);
        assert_eq!(count("see [it](https://example.org/x) and `let a = b/c`"), 0);
    }

    #[test]
    fn a_missing_page_is_found_in_a_comment() {
        let tree = Tree { files: vec![File::new("member/docs/guide.md", "")] };
        let count = |text| dead_pages(&tree, &File::new("src/x.rs", text)).len();
        assert_eq!(count("// See `member/docs/guide.md`, and member/docs/guide.md."), 0);
        assert_eq!(count("// See `docs/member.md`, and docs/gone.md."), 2);
    }

    #[test]
    fn a_link_to_a_missing_heading_is_found() {
        let other = File::new("docs/other.md", "# Its title\n## `Code` and more\n");
        let tree = Tree { files: vec![other, File::new("README.md", "## Here\n")] };
        let count = |text| dead_headings(&tree, &File::new("docs/this.md", text)).len();
        assert_eq!(count("[a](other.md#its-title) [b](other.md#code-and-more) [c](../README.md#here)"), 0);
        assert_eq!(count("[a](other.md#gone) and [b](../README.md#its-title)"), 2);
    }
}
