//! Random histories in which the messages between the two groups are lost, repeated and reordered.

use proptest::prelude::*;

use super::*;

/// The pattern matches the first two.
const PATHS: [&str; 4] = ["e/0", "e/1", "a", "b"];
const PATTERN: &str = "e/*";

#[derive(Debug, Clone, Copy)]
enum Event {
    Append(&'static str, u64),
    Delete(&'static str),
    Link(&'static str),
    Unlink(&'static str),
    /// The leaders send what they have to do.
    Send,
    /// One of the latest messages arrives, if `true`; else any that was ever sent.
    Receive(bool, usize),
    /// A worker claims a wake, and acknowledges its snapshot.
    Work,
}

#[derive(Debug, Clone)]
enum Message {
    Step(WatchStep),
    Act(Action),
    Notify(Notification),
    Clear(Notification),
}

fn event() -> impl Strategy<Value = Event> {
    let path = || prop::sample::select(PATHS.to_vec());
    prop_oneof![
        6 => (path(), 0..3_u64).prop_map(|(path, bytes)| Event::Append(path, bytes)),
        1 => path().prop_map(Event::Delete),
        2 => path().prop_map(Event::Link),
        1 => path().prop_map(Event::Unlink),
        4 => Just(Event::Send),
        14 => (prop::bool::weighted(0.7), 0..1000_usize).prop_map(|(is_recent, at)| Event::Receive(is_recent, at)),
        1 => Just(Event::Work),
    ]
}

/// Where a stream's cursor must start in its present incarnation.
#[derive(Debug, Clone, Copy)]
struct Start {
    /// The tail when the link was asked for.
    earliest: u64,
    /// The tail when the link was confirmed; `None` until then.
    latest: Option<u64>,
}

#[derive(Default)]
struct Model {
    cluster: Cluster,
    sent: Vec<Message>,
    /// The subscribed streams.
    starts: BTreeMap<&'static str, Start>,
    /// The offset up to which workers were given each stream, since its start.
    worked: BTreeMap<&'static str, u64>,
}

impl Model {
    fn new() -> Self {
        let mut model = Self::default();
        model.cluster.streams.append(PATHS[0], 5);
        model.cluster.subscribe(pull(Some(PATTERN), &[]));
        for path in &PATHS[..2] {
            let earliest = model.tail(path);
            let latest = Some(earliest);
            model.starts.insert(path, Start { earliest, latest });
        }
        model
    }

    fn tail(&self, path: &str) -> u64 {
        self.cluster
            .streams
            .current(&name(path))
            .map_or(0, |current| current.tail.0)
    }

    fn run(&mut self, event: Event) {
        match event {
            Event::Append(path, bytes) => self.cluster.streams.append(path, bytes),
            Event::Delete(path) => {
                self.cluster.streams.delete(path);
                self.worked.remove(path);
                self.starts.entry(path).and_modify(|start| {
                    start.earliest = 0;
                    start.latest = start.latest.map(|_| 0);
                });
            }
            Event::Link(path) => {
                self.cluster.link(&[path]);
                let earliest = self.tail(path);
                self.starts.entry(path).or_insert(Start { earliest, latest: None });
            }
            Event::Unlink(path) => {
                self.cluster.unlink(path);
                if !PATHS[..2].contains(&path) {
                    self.starts.remove(path);
                    self.worked.remove(path);
                }
            }
            Event::Send => self.send(),
            Event::Receive(is_recent, at) => {
                let window = if is_recent { 4 } else { usize::MAX }.min(self.sent.len());
                if let Some(age) = at.checked_rem(window) {
                    self.receive(self.sent[self.sent.len() - 1 - age].clone());
                }
            }
            Event::Work => self.work(),
        }
        self.confirm_links();
    }

    fn send(&mut self) {
        let steps = self.cluster.steps().into_iter().chain(self.cluster.verdicts());
        self.sent.extend(steps.map(Message::Step));
        self.sent.extend(self.cluster.outbox().into_iter().map(Message::Notify));
        self.sent.push(Message::Act(self.cluster.issue_action()));
    }

    fn receive(&mut self, message: Message) {
        match message {
            Message::Step(step) => {
                let is_reported = self.cluster.steps().contains(&step);
                let report = self.cluster.perform(vec![step]);
                self.sent.extend(is_reported.then_some(Message::Act(report)));
            }
            Message::Act(action) => {
                self.cluster.act(action);
            }
            Message::Notify(notification) => {
                self.cluster.notify(std::slice::from_ref(&notification));
                self.sent.push(Message::Clear(notification));
            }
            Message::Clear(notification) => self.cluster.clear(&[notification]),
        }
    }

    fn confirm_links(&mut self) {
        for path in PATHS {
            let found = self
                .cluster
                .home
                .view()
                .registration(&id(), &Target::Stream(name(path)));
            if found
                .expect("readable")
                .is_some_and(|found| found.state == RegistrationState::Installed)
            {
                let tail = self.tail(path);
                self.starts
                    .get_mut(path)
                    .expect("subscribed")
                    .latest
                    .get_or_insert(tail);
            }
        }
    }

    /// Checks that a wake continues exactly where the last one stopped, or at the link's start.
    fn work(&mut self) {
        let SubscriptionOutcome::Wake(wake) = self.cluster.act(self.cluster.claim_action("worker")) else {
            return;
        };
        let mut acks = Vec::new();
        for entry in wake.streams.iter().filter(|entry| entry.tail > entry.acked) {
            let path = PATHS
                .into_iter()
                .find(|path| name(path) == entry.stream)
                .expect("known");
            let current = self.cluster.streams.current(&entry.stream);
            assert_eq!(current.map(|current| current.incarnation), Some(entry.incarnation));
            let start = self.starts[path];
            let allowed = match self.worked.insert(path, entry.tail.0) {
                Some(worked) => worked..=worked,
                None => start.earliest..=start.latest.unwrap_or(u64::MAX),
            };
            assert!(allowed.contains(&entry.acked.0), "{entry:?} is not in {allowed:?}");
            acks.push((path, entry.tail.0));
        }
        assert!(matches!(self.cluster.ack(&wake, &acks, true), Acked { .. }));
    }
}

proptest! {
    #[test]
    fn every_subscribed_byte_is_given_to_a_worker_and_nothing_leaks(events in prop::collection::vec(event(), 0..120)) {
        let mut model = Model::new();
        events.into_iter().for_each(|event| model.run(event));
        model.cluster.settle();
        model.confirm_links();
        model.cluster.drain();
        model.work();
        for (path, start) in &model.starts {
            let covered = model.worked.get(path).copied().or(start.latest);
            prop_assert_eq!(covered, Some(model.tail(path)), "{}", path);
        }
        prop_assert!(model.cluster.home.catalog.is_idle() && model.cluster.streams.catalog.is_idle());

        model.cluster.act(Action::Delete);
        model.cluster.settle();
        model.cluster.act(Action::Purge);
        prop_assert_eq!((model.cluster.home.rows(), model.cluster.streams.rows()), (vec![], vec![]));
    }
}
