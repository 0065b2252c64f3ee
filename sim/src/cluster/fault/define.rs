//! The macro behind the [table](super::table) of faults: it makes the enum, the textual form and the injection from the rows.

macro_rules! faults {
    (|$cluster:ident| $(
        $(#[doc = $doc:literal])+
        $variant:ident $(($binding:ident: $target:ty))? $({
            $($(#[$field_doc:meta])* $field:ident: $type:ty = $form:literal,)+
        })? = $word:literal, healed by $repairs:ident $(, $property:ident)* => $inject:expr;
    )*) => {
        /// A fault, or the repair of one.
        #[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
        #[serde(into = "String", try_from = "String")]
        pub enum Fault {
            $($(#[doc = $doc])+ $variant $(($target))? $({ $($(#[$field_doc])* $field: $type,)+ })?,)*
        }

        /// The words of all faults, and what else they are.
        const ROWS: &[(&str, &[Property])] = &[$(($word, &[$(Property::$property),*])),*];

        /// The word and the description of every fault and repair.
        pub const DESCRIPTIONS: &[(&str, &str)] = &[$(($word, concat!($($doc),+).trim_ascii())),*];

        /// A textual form of every fault, with all its parameters.
        #[cfg(test)]
        pub(super) fn examples() -> Vec<String> {
            let words = [$(vec![$word.to_owned() $(, <$target>::EXAMPLE.to_owned())? $($(, $form.replace("{}", <$type>::EXAMPLE))+)?]),*];
            words.map(|words| words.join(" ")).into()
        }

        impl Fault {
            /// The first word of its textual form.
            pub(super) fn word(&self) -> &'static str {
                match self { $(Self::$variant { .. } => $word,)* }
            }

            pub(super) fn properties(&self) -> &'static [Property] {
                match self { $(Self::$variant { .. } => &[$(Property::$property),*],)* }
            }

            /// What repairs this, on every node: by then, the target may have another role. Empty for what is over at once.
            #[must_use]
            pub fn healed_by(&self) -> &'static [Fault] {
                match self { $(Self::$variant { .. } => $repairs,)* }
            }

            /// The targets in it, for the cluster to resolve, in the order of the textual form.
            pub fn targets_mut(&mut self) -> Vec<&mut Target> {
                match self {
                    $(Self::$variant $(($binding))? $({ $($field),+ })? => {
                        let targets = Vec::<Option<&mut Target>>::from([$($binding.target())? $($($field.target()),+)?]);
                        targets.into_iter().flatten().collect()
                    })*
                }
            }

            /// Injects it. Its targets are resolved already.
            pub(crate) fn inject(&self, $cluster: &Cluster) {
                match self { $(Self::$variant $(($binding))? $({ $($field),+ })? => $inject,)* }
            }

            pub(super) fn parse(words: &[&str]) -> Result<Self, String> {
                let Some((word, mut words)) = words.split_first() else {
                    return Err("expected a fault kind".into());
                };
                let fault = match *word {
                    $($word => Self::$variant $((<$target>::read("{}", &mut words)?))? $({
                        $($field: <$type>::read($form, &mut words)?,)+
                    })?,)*
                    _ => return Err(format!("unknown kind; expected one of: {}", KINDS.join(", "))),
                };
                match words {
                    [] => Ok(fault),
                    [first, ..] => Err(format!("unexpected `{first}`")),
                }
            }
        }

        impl fmt::Display for Fault {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(self.word())?;
                match self {
                    $(Self::$variant $(($binding))? $({ $($field),+ })? => {
                        $($binding.write("{}", f)?;)?
                        $($($field.write($form, f)?;)+)?
                    })*
                }
                Ok(())
            }
        }
    };
}
pub(super) use faults;
