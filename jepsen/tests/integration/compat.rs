//! Programs that use old names of public items still compile and run: the former example of the crate documentation, and a use of every
//! deprecated name.
//!
//! The old names stay here on purpose. Each module expects deprecation warnings, so renaming it by mistake fails.

/// The former example of the crate documentation.
#[expect(deprecated, reason = "it tests the old names")]
mod documented {
    use std::{sync::Arc, time::Duration};

    use futures_util::future::{join, join_all};
    use jepsen::workload::{Stage, appenders, last_look, opening, readers, tailers};
    use jepsen::{checker::LAWS, client::Client, history::Recorder, report, transport::Transport, verdict};

    pub(super) async fn is_lawful(
        nodes: usize,
        transport: Arc<dyn Transport>,
        dice: fn(u32) -> Box<dyn rand::Rng + Send>,
    ) -> bool {
        // `false`: offsets are opaque. Of a server that counts bytes with them more can be judged.
        let (recorder, stage) = (Recorder::new(false), Stage::new(nodes, 3));
        let client = |id| {
            let mut client = Client::new(id, transport.clone(), recorder.clone(), Duration::from_secs(5));
            client.numbers_anew = true; // `1.50` in JSON may come back as `1.5`: the protocol allows it.
            client
        };
        assert!(opening(&mut client(0), &stage).await, "streams can be created");
        let workloads = [appenders(3), readers(3), tailers(3)];
        let each = workloads.iter().flat_map(|work| (0..work.clients).map(move |_| work));
        let clients = (1..)
            .zip(each)
            .map(|(id, work)| work.run(client(id), stage.clone(), dice(id)));
        let play = async {
            transport.sleep(Duration::from_secs(60)).await; // Kill nodes, cut cables.
            recorder.calm(); // And mend all that.
            transport.sleep(Duration::from_secs(5)).await;
            stage.curtain();
        };
        join(play, join_all(clients)).await;
        last_look(&mut client(99), &stage).await;

        let history = recorder.history();
        let judgements = verdict::judge(&LAWS, &history);
        print!(
            "{}",
            report::to_text(&history, &judgements, &report::Circumstances::default())
        );
        judgements.iter().all(|one| one.verdict.passes())
    }
}

/// A use of every old name.
#[expect(deprecated, reason = "it tests the old names")]
mod names {
    use jepsen::buckets;
    use jepsen::checker::{self, LAWS, law, log, offsets_grow};
    use jepsen::history::{Answer, BucketOp, BucketSaw, Ending, Event, History, Moment, Op, Publish, Recorder};
    use jepsen::linear::{self, Budget, judge_stream};
    use jepsen::model::{Call, Calls, Effect, State};
    use jepsen::part::Part;
    use jepsen::picture::{Bar, Line, Mark, Picture};
    use jepsen::report::{Circumstances, in_words, to_text};
    use jepsen::snapshots::Known;
    use jepsen::verdict::{Judgement, Law, Verdict, judge};
    use jepsen::workload::{Kind, Stage, Workload, bucketeers, keepers, mortal_snapshotters, mortals, zombies};

    fn no_call_is_refused(history: &History) -> Verdict {
        let refused = |event: &&Event| matches!(event.ending, Ending::Refused(_));
        match history.events.iter().find(refused) {
            Some(event) => Verdict::broken("no-call-is-refused", in_words(event), [event.id]),
            None => Verdict::Holds,
        }
    }

    /// A create and a request to a bucket.
    fn history() -> History {
        let recorder = Recorder::new(true);
        let calls = [
            (Op::Create(Default::default()), Ending::Unknown("deadline".into())),
            (
                Op::Bucket(BucketOp::Make),
                Ending::Done(Answer::Bucket(BucketSaw::Made)),
            ),
        ];
        for (at_ns, (op, ending)) in (1..).zip(calls) {
            let id = recorder.invoke(1, 0, &"b".into(), op, at_ns * 1000);
            recorder.end(id, ending, at_ns * 1000 + 500);
        }
        recorder.blows(1);
        recorder.calm();
        recorder.history()
    }

    #[test]
    fn a_custom_property_is_checked_and_reported() {
        let history = history();
        let own = Law {
            name: "no-call-is-refused",
            judge: no_call_is_refused,
        };
        let judgements: Vec<Judgement> = judge(&[own, law("offsets-grow").unwrap()], &history);
        assert_eq!(judgements[0].law, "no-call-is-refused");
        let circumstances = Circumstances {
            blows: vec![(0.5, "isolate n2".into())],
            again: "again".into(),
            ..Circumstances::default()
        };
        assert!(to_text(&history, &judgements, &circumstances).contains("offsets-grow"));
        assert_eq!(LAWS.len(), 19);
        let names = [
            offsets_grow::LAW,
            log::LAW,
            buckets::LAW,
            checker::something_happened::LAW,
        ]
        .map(|law| law.name);
        assert_eq!(
            names,
            [
                "offsets-grow",
                "log-in-order",
                "buckets-linearizable",
                "something-happened"
            ]
        );
        assert_eq!(linear::LAW, "linearizable");
    }

    #[test]
    fn renamed_properties_and_client_kinds_keep_their_original_names() {
        use checker::{answers_as_documented, forgets_as_agreed, healthy_servers_answer, readers_keep_up};
        for (original, current, property) in [
            (
                "answers-as-documented",
                "api-conformance",
                answers_as_documented::PROPERTY,
            ),
            ("forgets-as-agreed", "retention-enforced", forgets_as_agreed::PROPERTY),
        ] {
            assert_eq!((property.name, &*property.to_string()), (original, current));
            assert_eq!([original, current].map(|name| law(name).unwrap().name), [original; 2]);
            assert_eq!(judge(&[property], &history())[0].law, original);
        }
        assert_eq!(readers_keep_up::PROPERTY.name, "readers-keep-up");
        assert_eq!(healthy_servers_answer::NAME, "healthy-servers-answer");
        assert_eq!(jepsen::workload::sole_users(1).kind, Kind::SoleUsers);
        assert_eq!(Kind::SoleUsers.name(), "sole-users");
    }

    #[test]
    fn a_history_is_split_by_stream() {
        let history = history();
        let Moment { ns, order } = history.events[0].invoked;
        assert_eq!((ns, order), (1000, 1));
        let parts: Vec<Part<'_>> = history.parts();
        assert_eq!(parts[0].stream, history.part("b").stream);
        assert!(!history.events[0].finds_none() && !history.events[0].finds_one());
        assert!(log::judge_log(&parts[0]).passes());
        assert!(judge_stream(&history, "b", Budget::default()).passes());
        let calls: Calls = Calls::of(&parts[0], true);
        let call: &Call = &calls.calls[0];
        let Some(Effect::To(created)) = calls.step(&State::default(), call) else {
            panic!("a create of unknown outcome may take effect");
        };
        assert_eq!(State::default().in_words(), "no stream");
        assert_eq!(created.bytes_apart(), 0);
    }

    #[test]
    fn a_timeline_is_rendered() {
        let mut picture = Picture::new("title", "again");
        picture.bars.push(Bar {
            lane: "n1".into(),
            from_ns: 0,
            to_ns: 9,
            row: 0,
            hue: None,
            words: "runs".into(),
        });
        picture.marks.push(Mark {
            at_ns: 1,
            until_ns: None,
            mends: false,
            lanes: Vec::new(),
            words: "isolate n1".into(),
        });
        picture.lines.push(Line {
            lane: "n1".into(),
            words: "entries".into(),
            points: vec![(0, 1)],
        });
        assert!(picture.draw(&history(), &[]).contains("isolate n1"));
    }

    #[test]
    fn clients_share_the_state_of_a_run() {
        let stage = Stage::new(3, 1);
        let own = stage.for_one();
        stage.lose(1);
        stage.curtain();
        assert_eq!(
            (stage.there(), stage.is_over(), own.is_over()),
            (vec![0, 2], true, false)
        );
        let workloads: [Workload; 5] = [
            zombies(1),
            mortals(1),
            bucketeers(1),
            keepers(1),
            mortal_snapshotters(1),
        ];
        let kinds = [
            Kind::Zombies,
            Kind::Mortals,
            Kind::Bucketeers,
            Kind::Keepers,
            Kind::MortalSnapshotters,
        ];
        assert_eq!(workloads.map(|workload| workload.kind), kinds);
        assert!(!Kind::Zombies.about().is_empty());
        assert!(Known::default().tags.is_empty());
        let publish = Publish {
            offset: "7".into(),
            content: Default::default(),
        };
        assert!(matches!(Op::Publish(publish), Op::Publish(published) if published.offset == "7"));
    }
}

#[test]
fn the_former_example_accepts_a_correct_server() {
    let simulation = crate::simulation::Simulation::new(1, crate::simulation::Bug::Nothing, 0);
    let transport = std::sync::Arc::new(simulation.clone());
    assert!(simulation.run(documented::is_lawful(3, transport, |id| {
        Box::new(crate::simulation::RngSource(id.into()))
    })));
}
