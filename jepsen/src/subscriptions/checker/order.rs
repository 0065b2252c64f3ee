//! A pool hands out the data of a stream in order: each wake begins exactly where an earlier one has left the cursor.

use super::links::{Link, links};
use crate::subscriptions::history::{Event, History};
use crate::subscriptions::names::is_pool;

pub(super) fn check(history: &History) -> Result<(), String> {
    for link in links(history).iter().filter(|link| is_pool(link.subscription)) {
        check_link(link).map_err(|violation| format!("{link}: {violation}"))?;
    }
    Ok(())
}

fn check_link(link: &Link<'_>) -> Result<(), String> {
    let mut wakes: Vec<(u64, &Event)> = link
        .cursors
        .iter()
        .copied()
        .filter(|(_, event)| event.wake().is_some())
        .collect();
    wakes.sort_by_key(|(_, wake)| wake.generation());
    for (&(before, earlier), &(start, wake)) in wakes.iter().zip(wakes.iter().skip(1)) {
        let is_between = |ack: &Event| (earlier.generation()..wake.generation()).contains(&ack.generation());
        let mut possible = link
            .sent
            .iter()
            .filter(|(_, ack)| is_between(ack) && ack.may_take_effect());
        if start != before && possible.all(|(offset, _)| *offset != start) {
            return Err(format!(
                "{wake} begins at {start}, but {earlier} began at {before}, and nothing acknowledged that offset"
            ));
        }
        if let Some((offset, ack)) = link
            .accepted
            .iter()
            .find(|(offset, ack)| is_between(ack) && *offset > start)
        {
            return Err(format!("{wake} begins at {start}, but {ack} had acknowledged {offset}"));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::super::history_builder::pool;
    use super::check;
    use crate::subscriptions::history::Outcome;

    #[test]
    fn a_wake_begins_at_the_last_acknowledged_offset() {
        for (outcome, start, is_valid) in [
            (Outcome::Accepted, 16, true),
            (Outcome::Accepted, 0, false),
            (Outcome::Accepted, 32, false),
            (Outcome::Unknown, 0, true),
            (Outcome::NotSent, 16, false),
        ] {
            let mut run = pool();
            run.append(1).append(2).append(3);
            run.claim("a", 1, 0..48).ack(1, 0..16, outcome);
            run.claim("b", 2, start..48).satisfies_if(check, is_valid);
        }
    }
}
