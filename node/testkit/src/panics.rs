//! Recorder of panics in tasks, which would otherwise go unnoticed on threads of the runtime.

use std::{
    panic,
    sync::{Mutex, Once, PoisonError},
    thread,
};

/// The message of a deliberate panic.
pub(crate) const ON_PURPOSE: &str = "on purpose";

static WATCHED: Once = Once::new();
static PANICS: Mutex<Vec<String>> = Mutex::new(Vec::new());

/// Records panics from now on, except in the threads of tests, which fail by themselves.
pub(crate) fn watch() {
    WATCHED.call_once(|| {
        let before = panic::take_hook();
        panic::set_hook(Box::new(move |info| {
            #[expect(clippy::disallowed_methods, reason = "this is about threads, outside of any node")]
            let thread = thread::current();
            let of_a_test = |name: &str| name == "main" || name.contains("::");
            if !thread.name().is_some_and(of_a_test) {
                PANICS
                    .lock()
                    .unwrap_or_else(PoisonError::into_inner)
                    .push(info.to_string());
            }
            before(info);
        }));
    });
}

/// A recorded panic.
pub(crate) fn find(matches: impl Fn(&str) -> bool) -> Option<String> {
    let panics = PANICS.lock().unwrap_or_else(PoisonError::into_inner);
    panics.iter().find(|message| matches(message)).cloned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn panics_of_tasks_are_recorded_and_those_of_tests_are_not() {
        crate::server::in_real_time(async {
            let panicking = net::rt::spawn("panics", async { panic!("{ON_PURPOSE}, in a task") });
            let _: Result<(), _> = panicking.await;
        });
        assert!(find(|message| message.contains("on purpose, in a task")).is_some());
        let own = panic::catch_unwind(|| panic!("{ON_PURPOSE}, in a test"));
        assert!(own.is_err() && find(|message| message.contains("on purpose, in a test")).is_none());
    }
}
