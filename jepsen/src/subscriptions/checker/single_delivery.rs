//! A lease reaches one consumer, once. Servers that do not number attempts may repeat a webhook after a failover.

use std::collections::BTreeMap;

use crate::subscriptions::history::History;

pub(super) fn check(history: &History) -> Result<(), String> {
    let mut seen = BTreeMap::new();
    for event in &history.events {
        if let Some(wake) = event.wake().filter(|wake| wake.has_attempts)
            && let Some(first) = seen.insert((&event.subject, &wake.token), event)
        {
            return Err(format!("{}: {event} repeats the lease of {first}", event.subject));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::super::history_builder::subscribed;
    use super::check;

    #[test]
    fn a_repeat_needs_a_new_generation() {
        let mut run = subscribed();
        run.deliver(1, 0..16).deliver(2, 0..16).satisfies(check);
        run.deliver(1, 0..16).violates(check);
    }
}
