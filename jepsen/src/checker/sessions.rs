//! Sessions: the GETs of a reader that continue one another.

use std::collections::BTreeMap;

use crate::history::{Event, StreamHistory};
use crate::record::Tag;

/// The GETs of one session, from the beginning of the stream.
#[derive(Clone, Debug)]
pub struct Session<'a> {
    /// With `consistency=local`.
    pub local: bool,
    /// Its answered GETs.
    pub events: Vec<&'a Event>,
    /// Every record in order, with the event that returned it.
    pub tags: Vec<(Tag, &'a Event)>,
    /// The last GET that reached the tail, and how many records the session had by then.
    pub reached_tail: Option<(&'a Event, usize)>,
}

/// All sessions that began at the start of the stream, in the order of their first answers. If the stream may have been created again, only
/// the first answer of each counts.
#[must_use]
pub fn sessions<'a>(part: &StreamHistory<'a>) -> Vec<Session<'a>> {
    let mut places: BTreeMap<(u32, u32), usize> = BTreeMap::new();
    let mut sessions: Vec<Session<'a>> = Vec::new();
    for (event, read, seen) in part.reads() {
        let Some(before) = read.before else { continue };
        let place = *places.entry((event.client, read.session)).or_insert_with(|| {
            sessions.push(Session {
                local: read.local,
                events: Vec::new(),
                tags: Vec::new(),
                reached_tail: None,
            });
            sessions.len() - 1
        });
        let session = &mut sessions[place];
        if !part.lives_once && !session.events.is_empty() {
            continue;
        }
        debug_assert_eq!(
            before.count as usize,
            session.tags.len(),
            "a session's GETs follow one another"
        );
        session.events.push(event);
        session.tags.extend(seen.tags.iter().map(|tag| (*tag, event)));
        if seen.up_to_date {
            session.reached_tail = Some((event, session.tags.len()));
        }
    }
    sessions
}
