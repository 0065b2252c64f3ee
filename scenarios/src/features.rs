//! The modules that simulate features. Each implements [`sim::actor::Actor`], and describes itself in a [`Feature`].

use std::collections::BTreeSet;

use node::config::Config;

use crate::actor::{self, Actor};
use crate::execution::Feature;

/// Defines the function that finds the module of a listed actor.
macro_rules! define {
    ($($(#[$doc:meta])+ $variant:ident $key:literal $words:literal $(in $module:ident)?,)+) => {
        fn feature(actor: &Actor) -> Option<&'static Feature> {
            match actor { $(Actor::$variant => None $(.or(Some(&crate::$module::FEATURE)))?,)+ }
        }
    };
}

actor::list!(define);

/// Whether an actor runs in a cluster with these settings.
type IsImplied = fn(&Config) -> bool;

/// The actors that have no key, because the settings imply them.
static IMPLIED: [(&Feature, IsImplied); 3] = [
    (&crate::audit::FEATURE, |_| true),
    (&crate::revocations::FEATURE, crate::revocations::are_configured),
    (&crate::tenants::FEATURE, crate::tenants::are_configured),
];

/// The features of a scenario, in the order in which they start.
pub(crate) fn of(actors: &BTreeSet<Actor>, config: &Config) -> Vec<&'static Feature> {
    let implied = IMPLIED.iter().filter(|(_, is_implied)| is_implied(config));
    let listed = actors.iter().filter_map(feature);
    implied.map(|(feature, _)| *feature).chain(listed).collect()
}

/// The features of any scenario, in the same order.
pub(crate) fn all() -> impl Iterator<Item = &'static Feature> {
    let listed = Actor::ALL.iter().filter_map(feature);
    IMPLIED.iter().map(|(feature, _)| *feature).chain(listed)
}
