//! The size of the documents.

use crate::source::Tree;

/// The most words of all documents together, as `wc -w` counts them.
const WORDS_MAX: usize = 45_000;

/// Limits the size of the manual.
pub(crate) fn too_many_words(tree: &Tree) -> Vec<String> {
    let words: usize = tree.documents().map(|document| document.text.split_whitespace().count()).sum();
    let complaint = || format!("the documents have {words} words: shorten them to {WORDS_MAX}");
    (words > WORDS_MAX).then(complaint).into_iter().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::source::File;

    #[test]
    fn words_of_all_documents_count_together() {
        let count = |words| {
            let files = [("a.md", WORDS_MAX - 1), ("b.md", words), ("c.rs", 9)];
            let files = files.map(|(path, words)| File::new(path, &"word\n".repeat(words)));
            too_many_words(&Tree { files: files.into() }).len()
        };
        assert_eq!((count(1), count(2)), (0, 1));
    }
}
