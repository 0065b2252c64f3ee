//! Rewrites sources so that each mutant is behind a switch. Line numbers stay the same.

use std::ops::Range;

use super::sites::Mutant;

/// The text of the module that templates call.
const SWITCH: &str = include_str!("switch.rs");

/// The source of a file with these mutants, each with its number in the sample.
pub(super) fn file(source: &str, mutants: &[(usize, &Mutant)]) -> String {
    let mut mutants = mutants.to_vec();
    mutants.sort_by_key(|(_, mutant)| (mutant.range.start, usize::MAX - mutant.range.end, mutant.position));
    let mut text = String::new();
    render(source, 0..source.len(), &mut mutants.as_slice(), &mut text);
    text
}

/// The root of a crate with the switches of `count` mutants.
pub(super) fn crate_root(source: &str, count: usize) -> String {
    format!("#![allow(warnings)] {source}\nmod mutants {{\n{SWITCH}\nconst COUNT: usize = {count};\n}}\n")
}

/// Writes a part of the source, and takes the mutants within it from the front of `mutants`.
fn render(source: &str, part: Range<usize>, mutants: &mut &[(usize, &Mutant)], text: &mut String) {
    let mut at = part.start;
    while let Some(((number, mutant), rest)) = mutants.split_first()
        && mutant.range.end <= part.end
    {
        *mutants = rest;
        text.push_str(&source[at..mutant.range.start]);
        at = mutant.range.start;
        let (_, template) = mutant.operator.name_and_template();
        let template = template
            .replace('$', "crate::mutants")
            .replace('#', &number.to_string());
        let mut operands = mutant.operands.iter();
        for piece in template.split('@') {
            text.push_str(piece);
            let operand = operands.next().cloned().unwrap_or(mutant.range.end..mutant.range.end);
            text.extend(source[at..operand.start].matches('\n'));
            at = operand.end;
            render(source, operand, mutants, text);
        }
    }
    text.push_str(&source[at..part.end]);
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::fs;

    use super::*;
    use crate::mutants::sites;
    use crate::shell::{Shell, word};

    /// Every operator occurs, many of them nested. The guard checks when temporaries are dropped.
    const PROGRAM: &str = r#"
fn f(a: u8, b: u8) -> (u8, bool) {
    let cell = std::cell::RefCell::new(a);
    let mut sum = a.min(b) // a comment
        .max(2) + 1;
    if *cell.borrow_mut() < b && *cell.borrow_mut() >= 1 {
        sum += 10;
    }
    (sum, a > 2 || b <= 1)
}
fn main() { println!("{:?}", (0..16).map(|n| f(n / 4, n % 4)).collect::<Vec<_>>()); }
"#;

    #[test]
    fn each_mutant_changes_the_program_only_when_it_is_switched_on() {
        let mutants = sites::of_file("main.rs", PROGRAM).unwrap();
        let instrumented = file(PROGRAM, &mutants.iter().enumerate().collect::<Vec<_>>());
        assert_eq!(instrumented.lines().count(), PROGRAM.lines().count());
        let directory = tempfile::tempdir().unwrap();
        let shell = Shell::default();
        let compile = |name: &str, source: &str| {
            let (path, program) = (directory.path().join("main.rs"), directory.path().join(name));
            fs::write(&path, source).unwrap();
            let program = word(&program).unwrap().to_owned();
            shell
                .run(&["rustc", "--edition=2024", "-o", &program, word(&path).unwrap()])
                .unwrap();
            program
        };
        let expected = shell.read(&[&compile("original", PROGRAM)]).unwrap();
        let program = compile("mutated", &crate_root(&instrumented, mutants.len()));

        let reached = directory.path().join("reached");
        fs::write(&reached, "").unwrap();
        assert_eq!(
            shell.with("MUTANTS_REACHED", &reached).read(&[&program]).unwrap(),
            expected
        );
        let reached = fs::read_to_string(reached).unwrap();
        assert_eq!(BTreeSet::from_iter(reached.lines()).len(), 13);
        assert!(reached.lines().count() > 13, "further hits are recorded");
        assert_eq!(mutants.len(), 13);
        for (number, mutant) in mutants.iter().enumerate() {
            let output = shell.with("MUTANT", number.to_string()).read(&[&program]).unwrap();
            assert_ne!(output, expected, "{}", mutant.key);
        }
    }
}
