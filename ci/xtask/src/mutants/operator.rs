//! The kinds of mutations, and the code that makes each switchable at run time.
//!
//! No template names a type or evaluates an operand twice, so almost all mutants compile, and one that is switched off changes nothing.

/// A kind of mutation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Operator {
    Negate,
    ForceTrue,
    ForceFalse,
    AndToOr,
    OrToAnd,
    LessToLessOrEqual,
    LessOrEqualToLess,
    GreaterToGreaterOrEqual,
    GreaterOrEqualToGreater,
    MinToMax,
    MaxToMin,
    /// In `+ 1` and `- 1`.
    OneToZero,
    DropStatement,
}

impl Operator {
    /// The name, which is part of a mutant's key, and the replacement. In that, `@` stands for each operand in turn, `$` for the path
    /// of the module `switch.rs`, and `#` for the number of the mutant.
    pub(super) fn name_and_template(self) -> (&'static str, &'static str) {
        match self {
            Self::Negate => ("negate", "((@) != $::is_on(#))"),
            Self::ForceTrue => ("force true", "((@) || $::is_on(#))"),
            Self::ForceFalse => ("force false", "((@) && !$::is_on(#))"),
            // As with the operators themselves, temporaries of the left operand are dropped before the right one is evaluated.
            Self::AndToOr => (
                "&& to ||",
                "({ let __left: bool = @; if __left == $::is_on(#) { __left } else { @ } })",
            ),
            Self::OrToAnd => (
                "|| to &&",
                "({ let __left: bool = @; if __left != $::is_on(#) { __left } else { @ } })",
            ),
            Self::LessToLessOrEqual => ("< to <=", "$::compare(#, &(@), &(@), PartialOrd::lt, PartialOrd::le)"),
            Self::LessOrEqualToLess => ("<= to <", "$::compare(#, &(@), &(@), PartialOrd::le, PartialOrd::lt)"),
            Self::GreaterToGreaterOrEqual => ("> to >=", "$::compare(#, &(@), &(@), PartialOrd::gt, PartialOrd::ge)"),
            Self::GreaterOrEqualToGreater => (">= to >", "$::compare(#, &(@), &(@), PartialOrd::ge, PartialOrd::gt)"),
            Self::MinToMax => ("min to max", "$::choose(#, @, @, Ord::min, Ord::max)"),
            Self::MaxToMin => ("max to min", "$::choose(#, @, @, Ord::max, Ord::min)"),
            Self::OneToZero => ("1 to 0", "(if $::is_on(#) { 0 } else { @ })"),
            Self::DropStatement => ("drop", "if !$::is_on(#) { @ }"),
        }
    }
}
