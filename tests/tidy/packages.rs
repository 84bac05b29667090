//! What a published crate needs in order to be readable without the repository.

use crate::documents::{clean, links};
use crate::source::{File, Tree};

/// The manifests of the crates that are published.
pub(crate) fn published(tree: &Tree) -> impl Iterator<Item = &File> {
    let manifests = tree.files.iter().filter(|file| file.path.ends_with("Cargo.toml"));
    manifests.filter(|file| has_line(file, "[package]") && !has_line(file, "publish = false"))
}

/// A plain `cargo test` or `cargo clippy` covers only the default members, and does not say what it leaves out.
pub(crate) fn default_member(tree: &Tree, manifest: &File) -> Vec<String> {
    let root = tree.files.iter().find(|file| file.path == "Cargo.toml").expect("the root's manifest");
    let directory = manifest.path.strip_suffix("/Cargo.toml").unwrap_or(".");
    if strings(root, "workspace", "default-members").contains(&directory) {
        return Vec::new();
    }
    vec![manifest.complain(1, "add this published crate to `default-members` of the workspace")]
}

/// Without settings, docs.rs hides optional features, and may build for systems other than Linux.
pub(crate) fn docs_rs(manifest: &File) -> Vec<String> {
    if !strings(manifest, "package.metadata.docs.rs", "targets").is_empty() {
        return Vec::new();
    }
    vec![manifest.complain(1, "add `[package.metadata.docs.rs]`, with `targets` and the features to show")]
}

/// Finds links of a crate's readme to files that `include` leaves out of its package.
pub(crate) fn readme_links(tree: &Tree, manifest: &File) -> Vec<String> {
    let beside = |file: &File, path: &str| clean(&format!("{}/../{path}", file.path));
    let paths = |key| strings(manifest, "package", key).into_iter().map(|path| beside(manifest, path));
    let Some(readme) = paths("readme").find_map(|path| tree.documents().find(|file| file.path == path))
    else {
        return vec![manifest.complain(1, "set `readme` to a document that exists")];
    };
    let is_included = |path: &str| paths("include").any(|pattern| matches(&pattern, path));
    // cargo copies any other readme to the root of the package, where its relative links break.
    let stays_in_place = is_included(&readme.path);
    let mut complaints = Vec::new();
    for (number, line) in (1..).zip(readme.text.lines()) {
        let files = links(line).filter_map(|link| link.split('#').next());
        for link in files.filter(|link| !link.is_empty() && !link.contains("://")) {
            if !(stays_in_place && is_included(&beside(readme, link))) {
                let advice =
                    format!("`{link}` leaves the package of {}: name it without a link", manifest.path);
                complaints.push(readme.complain(number, advice));
            }
        }
    }
    complaints
}

fn has_line(file: &File, wanted: &str) -> bool {
    file.text.lines().any(|line| line == wanted)
}

/// The strings of a key whose value is a string or an array.
fn strings<'a>(manifest: &'a File, table: &str, key: &str) -> Vec<&'a str> {
    let value = || {
        let table = manifest.text.split_once(&format!("[{table}]"))?.1.split("\n[").next()?;
        let value = table.split_once(&format!("\n{key} = "))?.1;
        value.split(if value.starts_with('[') { ']' } else { '\n' }).next()
    };
    value().unwrap_or_default().split('"').skip(1).step_by(2).collect()
}

/// Returns true if the pattern names the path or a directory above it. Each of its parts may have one `*`.
fn matches(pattern: &str, path: &str) -> bool {
    let mut names = path.split('/');
    pattern.split('/').all(|part| {
        names.next().is_some_and(|name| match part.split_once('*') {
            Some((start, end)) => name.strip_prefix(start).is_some_and(|rest| rest.ends_with(end)),
            None => name == part,
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_crate_that_cargo_test_leaves_out_is_found() {
        let root =
            File::new("Cargo.toml", "[workspace]\nmembers = [\"b\"]\ndefault-members = [\".\", \"a\"]\n");
        let tree = Tree { files: vec![root] };
        let count = |path| default_member(&tree, &File::new(path, "")).len();
        assert_eq!(["Cargo.toml", "a/Cargo.toml", "b/Cargo.toml"].map(count), [0, 0, 1]);
    }

    #[test]
    fn missing_settings_for_docs_rs_are_found() {
        let count = |text| docs_rs(&File::new("Cargo.toml", text)).len();
        assert_eq!(count("[package.metadata.docs.rs]\ntargets = [\"a\"]\n"), 0);
        assert_eq!(count("[package.metadata.docs.rs]\n[other]\ntargets = [\"a\"]\n"), 1);
        assert_eq!(count("[package]\n"), 1);
    }

    #[test]
    fn a_link_that_leaves_the_package_is_found() {
        let count = |readme, text| {
            let manifest = format!("[package]\nreadme = \"{readme}\"\ninclude = [\n\"/src\",\n\"/*.md\"]\n");
            let tree = Tree { files: vec![File::new("a/README.md", text), File::new("outside.md", text)] };
            readme_links(&tree, &File::new("a/Cargo.toml", &manifest)).len()
        };
        assert_eq!(count("README.md", "[a](src/x.rs) [b](B.md#c) [c](#d) [d](https://example.org)"), 0);
        assert_eq!(count("README.md", "[a](../B.md) [b](ctl/README.md) ![c](src.svg)"), 3);
        assert_eq!(count("../outside.md", "[a](a/src/x.rs)"), 1);
        assert_eq!(count("GONE.md", ""), 1);
    }
}
