//! Adds fields to a stored struct that ends with an `Option`, without changing the encoding of values that lack them.
//!
//! In postcard, an `Option` is an enum of two variants. A third variant carries the new fields. So rows, and the queries that
//! contain them, stay readable for earlier versions until the fields are used.

use serde::{Deserialize, Serialize};

/// The last field of the first version, and the field that was added.
#[derive(Serialize, Deserialize)]
pub(super) enum End<T, A> {
    None,
    Some(T),
    Extended(Option<T>, A),
}

impl<T, A> End<T, A> {
    pub(super) fn new(last: Option<T>, added: Option<A>) -> Self {
        match (last, added) {
            (None, None) => Self::None,
            (Some(last), None) => Self::Some(last),
            (last, Some(added)) => Self::Extended(last, added),
        }
    }

    pub(super) fn into_fields(self) -> (Option<T>, Option<A>) {
        match self {
            Self::None => (None, None),
            Self::Some(last) => (Some(last), None),
            Self::Extended(last, added) => (last, Some(added)),
        }
    }
}

/// `extended!(Type, last, added)` implements the traits of serde. The type derives them with `remote = "Self"`, and skips both
/// fields.
macro_rules! extended {
    ($type:ident, $last:ident, $added:ident) => {
        const _: () = {
            use serde::{Deserialize, Deserializer, Serialize, Serializer};
            use $crate::stream::subscription::extension::End;

            /// The other fields.
            struct Head<T>(T);

            impl Serialize for Head<&$type> {
                fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                    $type::serialize(self.0, serializer)
                }
            }

            impl<'de> Deserialize<'de> for Head<$type> {
                fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                    $type::deserialize(deserializer).map(Head)
                }
            }

            impl Serialize for $type {
                fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                    (Head(self), End::new(self.$last.as_ref(), self.$added.as_ref())).serialize(serializer)
                }
            }

            impl<'de> Deserialize<'de> for $type {
                fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                    let (Head(mut value), end): (Head<Self>, End<_, _>) = Deserialize::deserialize(deserializer)?;
                    (value.$last, value.$added) = end.into_fields();
                    Ok(value)
                }
            }
        };
    };
}
pub(super) use extended;
