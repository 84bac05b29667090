//! The wording of the documents.

use crate::source::{File, has_word};

/// Words that a reader would not search for, each with the term of the field. Plurals are banned too.
const BANNED: [(&str, &str); 15] = [
    ("anew", "again"),
    ("cause and cure", "cause and remedy"),
    ("first member", "initial member"),
    ("folder", "directory"),
    ("in turns", "interleaved"),
    ("lone write", "a single write in flight"),
    ("mail", "input, or messages"),
    ("mend", "fix"),
    ("nobody", "the name of the component"),
    ("of its own", "its own, separate, or dedicated"),
    ("rival", "baseline, or alternative"),
    ("roster", "membership"),
    ("saves in the background", "asynchronous log writes"),
    ("state file", "snapshot file"),
    ("whoever", "the name of the component"),
];

/// Finds banned words outside code and link targets, where public names may have them.
pub(crate) fn banned_words(document: &File) -> Vec<String> {
    let mut complaints = Vec::new();
    for (number, line) in prose(document) {
        for (word, term) in BANNED {
            if has_word(&line, word) || has_word(&line, &format!("{word}s")) {
                complaints.push(document.complain(number, format!("`{word}`: write {term}")));
            }
        }
    }
    complaints
}

/// The numbered lines in lower case, without code blocks, code spans and link targets.
fn prose(document: &File) -> Vec<(usize, String)> {
    let (mut in_block, mut in_span) = (false, false);
    let mut lines = Vec::new();
    for (number, line) in (1..).zip(document.text.lines()) {
        let is_fence = line.trim_start().starts_with("```");
        in_block ^= is_fence;
        if in_block || is_fence || line.is_empty() {
            // A code span may continue on the next line, but not in the next paragraph.
            in_span = false;
            continue;
        }
        let (mut text, mut in_target) = (String::new(), false);
        for character in line.chars() {
            match character {
                '`' => in_span = !in_span,
                _ if in_span => {}
                '(' if text.ends_with(']') => in_target = true,
                _ if in_target => in_target = character != ')',
                _ => text.push(character.to_ascii_lowercase()),
            }
        }
        lines.push((number, text));
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn banned_words_are_found_in_prose_alone() {
        let count = |text| banned_words(&File::new("README.md", text)).len();
        assert_eq!(count("Folders, and [a rival](x.md) (in turns)"), 3);
        assert_eq!(count("the arrival of `--rival x\n--folder` at [a baseline](perf/rivals/)"), 0);
        assert_eq!(count("```sh\nls folder\n```\nthe folder"), 1);
        assert_eq!(count("a stray `\n\nthe folder"), 1);
    }
}
