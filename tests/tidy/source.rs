//! The tree, read once a rule.

use std::fs;
use std::path::{Path, PathBuf};

/// A text file.
pub(crate) struct File {
    /// Relative to the root, with slashes.
    pub(crate) path: String,
    pub(crate) text: String,
}

/// Everything that is not built or ignored.
pub(crate) struct Tree {
    pub(crate) files: Vec<File>,
}

/// Directories that git ignores or that contain no text files of the project, by their paths from the root.
const SKIPPED: [&str; 7] = [
    ".git",
    "perf/results",
    "target",
    "tests/fuzz/artifacts",
    "tests/fuzz/corpus",
    "tests/fuzz/coverage",
    "tests/fuzz/target",
];

/// The extensions of all text files that are checked.
const EXTENSIONS: [&str; 10] = ["rs", "md", "toml", "lock", "sh", "go", "mod", "yml", "proto", "txt"];

impl Tree {
    pub(crate) fn read() -> Self {
        let mut files = Vec::new();
        read_folder(&root(), &mut files);
        assert!(files.len() > 50, "the tree was not found");
        Self { files }
    }

    pub(crate) fn rust(&self) -> impl Iterator<Item = &File> {
        self.files.iter().filter(|file| file.path.ends_with(".rs"))
    }

    pub(crate) fn documents(&self) -> impl Iterator<Item = &File> {
        self.files.iter().filter(|file| file.path.ends_with(".md"))
    }
}

pub(crate) fn root() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR"))
}

fn read_folder(folder: &Path, files: &mut Vec<File>) {
    let mut entries: Vec<_> =
        fs::read_dir(folder).expect("a folder").map(|e| e.expect("an entry").path()).collect();
    // Packages have links to their pages, which are checked at their own paths.
    entries.retain(|path| !path.is_symlink());
    entries.sort();
    for path in entries {
        let name = path.file_name().and_then(|name| name.to_str()).expect("a name in UTF-8");
        let relative = path.strip_prefix(root()).expect("below the root").to_str().expect("UTF-8");
        if path.is_dir() {
            if !SKIPPED.contains(&relative) {
                read_folder(&path, files);
            }
        } else if is_text(&path, name) {
            let text =
                fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
            files.push(File { path: relative.to_owned(), text });
        }
    }
}

fn is_text(path: &Path, name: &str) -> bool {
    let extension = path.extension().and_then(|extension| extension.to_str());
    extension.is_some_and(|extension| EXTENSIONS.contains(&extension))
        || (name == "run" && path.ends_with(".ci/run"))
}

impl File {
    #[cfg(test)]
    pub(crate) fn new(path: &str, text: &str) -> Self {
        Self { path: path.to_owned(), text: text.to_owned() }
    }

    /// The first folder below `src`, or the name of the file there; `None` outside of it.
    pub(crate) fn layer(&self) -> Option<&str> {
        let below = self.path.strip_prefix("src/")?;
        Some(below.split('/').next().unwrap_or(below).trim_end_matches(".rs"))
    }

    /// True for the rules themselves, which must name what they forbid.
    pub(crate) fn is_a_rule(&self) -> bool {
        self.path.starts_with("tests/tidy/") || self.path == "clippy.toml"
    }

    /// The lines of code with their numbers, without comments and unit tests, which are at the end of a file
    /// or in a file `tests.rs` (see [`crate::shape::test_files`]).
    pub(crate) fn code(&self) -> impl Iterator<Item = (usize, &str)> {
        let is_test = self.layer().is_some() && self.path.ends_with("/tests.rs");
        let end = self.text.find("#[cfg(test)]\nmod tests {").unwrap_or(self.text.len());
        let end = if is_test { 0 } else { end };
        let lines = self.text[..end].lines().enumerate();
        lines.map(|(at, line)| (at + 1, without_comment(line))).filter(|(_, line)| !line.trim().is_empty())
    }

    /// A complaint about a line.
    pub(crate) fn complain(&self, line: usize, what: impl AsRef<str>) -> String {
        format!("{}:{line}: {}", self.path, what.as_ref())
    }
}

/// A comment starts at the beginning of a line or after a space; the `//` of a URL follows a colon.
fn without_comment(line: &str) -> &str {
    if line.trim_start().starts_with("//") {
        return "";
    }
    line.find(" // ").map_or(line, |at| &line[..at])
}

/// Returns true if `line` contains `word` as a whole word.
pub(crate) fn has_word(line: &str, word: &str) -> bool {
    let is_part = |c: char| c.is_alphanumeric() || c == '_';
    line.match_indices(word).any(|(at, _)| {
        let before = line[..at].chars().next_back();
        let after = line[at + word.len()..].chars().next();
        !before.is_some_and(is_part) && !after.is_some_and(is_part)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn code_is_what_is_left_without_comments_and_tests() {
        let text = "//! doc\nlet a = 1; // why\n    // more\nlet url = \"http://x\";\n#[cfg(test)]\nmod tests {\n bad }";
        let file = File::new("src/runtime/x.rs", text);
        let code: Vec<_> = file.code().collect();
        assert_eq!(code, [(2, "let a = 1;"), (4, "let url = \"http://x\";")]);
        assert_eq!(file.layer(), Some("runtime"));
        assert_eq!(File::new("src/raft.rs", "").layer(), Some("raft"));
        assert_eq!(File::new("tests/raft.rs", "").layer(), None);
    }

    #[test]
    fn sources_in_a_directory_with_the_name_of_a_skipped_one_are_read() {
        assert!(Tree::read().rust().any(|file| file.path.starts_with("perf/src/results/")));
    }

    #[test]
    fn words_stand_on_their_own() {
        assert!(has_word("unsafe { x }", "unsafe"));
        assert!(!has_word("#![allow(unsafe_code)]", "unsafe"));
        assert!(has_word("a(crate::net)", "net"));
    }
}
