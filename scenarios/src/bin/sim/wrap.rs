//! Wraps long lines for a terminal. Programs that read the output get them unwrapped.

use console::Term;
use textwrap::{Options, WordSplitter};

/// The column where the text of a report begins, and continues on the next line.
const INDENT: usize = 10;

/// The text, wrapped to the width of the terminal if there is one.
pub(crate) fn for_terminal(text: &str) -> String {
    let terminal = Term::stdout();
    match terminal.is_term() {
        true => wrap(text, terminal.size().1.into()),
        false => text.to_owned(),
    }
}

fn wrap(text: &str, width: usize) -> String {
    let next = " ".repeat(INDENT);
    // Names have hyphens, and must stay whole to be searched for.
    let options = Options::new(width.max(4 * INDENT))
        .subsequent_indent(&next)
        .word_splitter(WordSplitter::NoHyphenation)
        .word_separator(textwrap::WordSeparator::AsciiSpace);
    let wrapped = text.lines().map(|line| match line.chars().count() <= width {
        // Short lines keep the spaces that align them.
        true => format!("{line}\n"),
        false => textwrap::fill(line, &options) + "\n",
    });
    wrapped.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_lines_are_wrapped_and_short_ones_stay() {
        let properties = ["append-durability"; 6].join(" · ");
        let text = format!("  cluster    3 nodes\n  holds   {properties}\n");
        let wrapped = wrap(&text, 80);
        assert!(wrapped.starts_with("  cluster    3 nodes\n  holds   append"));
        assert!(wrapped.lines().all(|line| line.chars().count() <= 80), "{wrapped}");
        assert_eq!(wrapped.split_whitespace().count(), text.split_whitespace().count());
    }
}
