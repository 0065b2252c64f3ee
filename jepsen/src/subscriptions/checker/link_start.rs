//! A link starts at the tail: no earlier append is pending, and no later one is skipped. Its cursor never regresses without a rollback.

use super::links::{Cause, Link, links};
use super::maxima::Maxima;
use crate::subscriptions::history::History;

pub(super) fn check(history: &History) -> Result<(), String> {
    for link in links(history) {
        check_link(&link).map_err(|violation| format!("{link}: {violation}"))?;
    }
    Ok(())
}

fn check_link(link: &Link<'_>) -> Result<(), String> {
    if let Some(overrun) = link.first_overrun()
        && matches!(overrun.cause, Cause::LateStart)
    {
        return Err(overrun.to_string());
    }
    // A rollback may move a cursor before the start of its link.
    let appends = link.appends.iter().filter(|_| link.era == 0);
    let start = Maxima::new(appends.map(|&(end, append)| (append.returned, end, append))).before(link.requested);
    let known = || link.cursors.iter().chain(&link.accepted).copied();
    let by_time = Maxima::new(known().map(|(cursor, event)| (event.returned, cursor, event)));
    let by_generation = Maxima::new(known().filter_map(|(cursor, event)| Some((event.generation()?, cursor, event))));
    for &(cursor, event) in &link.cursors {
        if let Some((end, append)) = start.filter(|(end, _)| cursor < *end) {
            return Err(format!(
                "{event} shows cursor {cursor}, but {append}, which ends at {end}, preceded the link"
            ));
        }
        let of_earlier_wakes = event.generation().and_then(|own| by_generation.before(own));
        let mut earlier = by_time.before(event.not_before()).into_iter().chain(of_earlier_wakes);
        if let Some((reached, other)) = earlier.find(|(reached, _)| cursor < *reached) {
            return Err(format!(
                "{event} shows cursor {cursor}, but it had reached {reached} with {other}"
            ));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::super::history_builder::{HistoryBuilder, STREAM, subscribed};
    use super::check;
    use crate::subscriptions::history::{Op, Outcome};

    #[test]
    fn a_request_that_is_in_flight_at_a_rollback_may_have_started_the_link() {
        let mut run = HistoryBuilder::default();
        run.begin(Op::Link { stream: STREAM.into() }).append(1);
        run.subscribe(Outcome::Accepted).inspect(0).roll_back().satisfies(check);
    }

    #[test]
    fn a_link_starts_between_the_earlier_and_the_later_appends() {
        for (cursor, is_valid) in [(0, false), (16, true), (32, true), (48, false)] {
            let mut run = HistoryBuilder::default();
            run.append(1).append(2).subscribe(Outcome::Created).overlap();
            run.append(3).deliver(1, cursor..48).satisfies_if(check, is_valid);
        }
    }

    fn acknowledged() -> HistoryBuilder {
        let mut run = subscribed();
        run.append(1).deliver(1, 0..16).acked(1, 0..16);
        run
    }

    #[test]
    fn a_cursor_regresses_only_in_a_late_delivery_a_recreated_stream_or_a_rollback() {
        acknowledged().inspect(0).violates(check);
        acknowledged().deliver(2, 0..16).violates(check);
        acknowledged().inspect(16).deliver(1, 0..16).satisfies(check);
        acknowledged().delete_stream().inspect(0).satisfies(check);
        let mut run = acknowledged();
        run.roll_back().subscribe(Outcome::Accepted);
        run.append(2).inspect(0).satisfies(check);
    }
}
