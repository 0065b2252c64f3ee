//! Adds fields to a stored struct that ends with an `Option`, without changing the encoding of values that lack them.
//!
//! In postcard, an `Option` is an enum of two variants. Further variants carry the new fields. So rows, and the queries
//! that contain them, stay readable for earlier versions until the fields are used.

use serde::{Deserialize, Serialize};

/// The last field of the first version, the field that was added, and those that were added later.
#[derive(Serialize, Deserialize)]
pub(super) enum End<T, A, L> {
    None,
    Some(T),
    Extended(Option<T>, A),
    ExtendedAgain(Option<T>, Option<A>, L),
}

impl<T, A, L: Default + PartialEq> End<T, A, L> {
    pub(super) fn new(last: Option<T>, added: Option<A>, later: L) -> Self {
        match (last, added) {
            (last, added) if later != L::default() => Self::ExtendedAgain(last, added, later),
            (None, None) => Self::None,
            (Some(last), None) => Self::Some(last),
            (last, Some(added)) => Self::Extended(last, added),
        }
    }

    pub(super) fn into_fields<F: Added<Stored = A>>(self) -> (Option<T>, F, L) {
        let (last, added, later) = match self {
            Self::None => (None, None, L::default()),
            Self::Some(last) => (Some(last), None, L::default()),
            Self::Extended(last, added) => (last, Some(added), L::default()),
            Self::ExtendedAgain(last, added, later) => (last, added, later),
        };
        (last, F::restore(added), later)
    }
}

/// The type of an added field. Its default value is not stored.
pub(super) trait Added {
    type Stored;

    fn stored(&self) -> Option<&Self::Stored>;

    fn restore(stored: Option<Self::Stored>) -> Self;
}

impl<T> Added for Option<T> {
    type Stored = T;

    fn stored(&self) -> Option<&T> {
        self.as_ref()
    }

    fn restore(stored: Self) -> Self {
        stored
    }
}

impl Added for bool {
    type Stored = ();

    fn stored(&self) -> Option<&()> {
        self.then_some(&())
    }

    fn restore(stored: Option<()>) -> Self {
        stored.is_some()
    }
}

/// `extended!(Type, last, added[, later])` implements the traits of serde. The type derives them with
/// `remote = "Self"`, and skips these fields.
macro_rules! extended {
    ($type:ident, $last:ident, $added:ident $(, $later:ident)?) => {
        const _: () = {
            use serde::{Deserialize, Deserializer, Serialize, Serializer};
            use $crate::stream::subscription::extension::{Added, End};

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
                    let end = End::new(self.$last.as_ref(), self.$added.stored(), ($(self.$later.as_ref(),)?));
                    (Head(self), end).serialize(serializer)
                }
            }

            impl<'de> Deserialize<'de> for $type {
                fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                    let (Head(mut value), end): (Head<Self>, End<_, _, _>) = Deserialize::deserialize(deserializer)?;
                    (value.$last, value.$added, ($(value.$later,)?)) = end.into_fields();
                    Ok(value)
                }
            }
        };
    };
}
pub(super) use extended;
