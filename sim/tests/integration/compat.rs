//! Programs that use the earlier names of this crate still compile and run.

#![allow(deprecated, reason = "these names are what is tested")]
#![allow(clippy::redundant_async_block, reason = "the first program is as it was published")]

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use net::rt::{self, TcpListener, TcpStream};
use sim::clock::FalseClock;
use sim::cold::FalseCold;
use sim::disk::{Astray, FalseDisk, PowerLoss};
use sim::engine::{Control, Down, Engine, HostId, Options, Part, Seat, Trace, Why};
use sim::fault::{Fault, KINDS, NotAFault, Whom};
use sim::index::{FalseIndex, Keep};
use sim::net::{Link, Net, NetOptions};
use sim::tell::Tell;
use sim::trace::{Kept, Written};
use sim::world::{Hand, Hosts, Wires};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// The program of the crate's documentation, as it was first published.
fn is_kept(seed: u64, synced: bool) -> bool {
    let mut engine = Engine::new(seed, Options::default());
    let control = engine.control();
    let _net = Net::new(&control, NetOptions::default());
    let (keeper, writer) = (control.host("keeper"), control.host("writer"));
    let disk = FalseDisk::new(&control.dice(), Tell::on(&control, keeper));

    // What a server of yours would be: it knows sockets and files, and not whose.
    let mounted = disk.mount();
    drop(control.spawn_on(keeper, "server", async move {
        let listener = TcpListener::bind("0.0.0.0:80").await.unwrap();
        let (mut stream, _) = listener.accept().await.unwrap();
        let mut note = [0; 5];
        stream.read_exact(&mut note).await.unwrap();
        let file = mounted.create("note").await.unwrap();
        file.write_at(0, vec![note.to_vec().into()]).await.unwrap();
        if synced {
            file.sync().await.unwrap();
            mounted.sync_dir("").await.unwrap();
        }
        stream.write_all(b"kept").await.unwrap();
    }));
    let asking = control.spawn_on(writer, "client", async move {
        // In some seeds the server is not there yet.
        let mut stream = loop {
            match TcpStream::connect(&Net::addr(keeper, 80).to_string()).await {
                Ok(stream) => break stream,
                Err(_) => rt::sleep(Duration::from_millis(1)).await,
            }
        };
        stream.write_all(b"hello").await.unwrap();
        let mut answer = [0; 4];
        stream.read_exact(&mut answer).await.unwrap();
    });
    let ended = engine.run_until(async move { asking.await });
    ended
        .expect("nobody panics, and nobody waits for ever")
        .expect("it was answered");

    control.kill(keeper, Down::PowerLoss);
    disk.power_loss(PowerLoss::Any);
    disk.written("note").is_some_and(|note| &note[..] == b"hello")
}

#[test]
fn the_program_of_the_first_documentation_runs() {
    assert!((0..100).all(|seed| is_kept(seed, true)));
    assert!(
        !(0..100).all(|seed| is_kept(seed, false)),
        "some seed shows the bug, and is the number to replay it by"
    );
}

#[test]
fn earlier_names_of_the_engine_work() {
    struct Bell(Control);
    impl Part for Bell {
        fn fire(&self, kind: u32, token: u64) {
            self.0.tell(HostId::WORLD, token, format_args!("rings {kind}"));
        }
    }
    let mut engine = Engine::new(1, Options::default());
    let control = engine.control();
    let kept = Kept::default();
    control.set_trace(Some(Box::new(Written::to(kept.clone()))));
    let seat: Seat = control.join(Arc::new(Bell(control.clone())));
    control.call_at(seat, 5_000, 7, 1);
    let hand = Hand::on(control.clone());
    assert_eq!(hand.dice().seed(), control.dice().seed());
    assert!(hand.is_up(Hosts::host(&control, "n1".into())));
    let halt = engine.run_until(pending::<()>()).expect_err("nothing is ever due");
    assert_eq!(halt.why, Why::Deadlock);
    assert!(kept.text().contains("rings 7"), "{}", kept.text());
    Written::to(kept.clone()).line(0, "n1", format_args!("by hand"));
}

#[test]
fn earlier_names_of_the_network_work() {
    let engine = Engine::new(1, Options::default());
    let control = engine.control();
    let (a, b) = (control.host("a"), control.host("b"));
    let wires: Arc<dyn Wires> = Arc::new(Net::new(&control, NetOptions::default()));
    let link = Link {
        latency: Duration::from_millis(9),
        ..Link::default()
    };
    wires.set_link(a, b, link);
    assert_eq!(wires.link(b, a), link);
    wires.cut(a, b);
    wires.heal_all();
    assert_eq!(wires.link(b, a), Link::default());
}

#[test]
fn earlier_names_of_storage_and_clocks_work() {
    let engine = Engine::new(1, Options::default());
    let dice = engine.control().dice();
    let tell = Tell::to(|_, _| {});
    tell.line(1, format_args!("something"));

    let disk = FalseDisk::new(&dice, tell.clone());
    disk.change(|faults| {
        faults.astray = Some(Astray {
            folder: "journal".into(),
            twice: true,
        });
    });
    disk.mend();
    assert_eq!(disk.faults().astray, None);
    assert!(disk.surely_left(&dice).files().is_empty());

    let index = FalseIndex::new(&dice, tell.clone());
    index.change(|faults| faults.fail_read_chance = 1.0);
    index.mend();
    assert_eq!((index.mount().get(b"row").unwrap(), index.crash(Keep::Any)), (None, 0));

    let cold = FalseCold::new(&dice, tell);
    cold.mend();
    assert_eq!(cold.puts(), 0);

    let clock = FalseClock::new(|| 0, Tell::nobody());
    clock.skew(500);
    assert_eq!(clock.off_ms(), 500);
    clock.mend();
    assert_eq!(clock.off_ms(), 0);
}

#[test]
fn earlier_names_of_invariants_work() {
    use sim::invariant::committed_is_on_a_majority::Durable;
    use sim::invariant::log_terms_grow::LogTermsGrow;
    use sim::invariant::{Invariant, Observation, committed_is_on_a_majority};

    let violation = committed_is_on_a_majority(0, 1, 1, &[Durable::default()]).expect_err("no disk has the entry");
    assert_eq!(violation.invariant, "committed-is-on-a-majority");
    assert_eq!(LogTermsGrow.observe(&Observation::default()), Ok(()));
}

#[test]
fn earlier_names_of_faults_work() {
    let mut slow = Fault::SlowDisk {
        whom: Whom::Nodes(vec![1]),
        by: Duration::from_millis(20),
    };
    assert_eq!("slow-disk n1 by 20ms".parse(), Ok(slow.clone()));
    assert_eq!(slow.whom_mut(), [&mut Whom::node(1)]);
    assert!(Fault::MendDisk(Whom::Everyone).mends() && !slow.mends());
    assert!(KINDS.contains(&"slow-disk"));
    let refused: NotAFault = "explode n1".parse::<Fault>().expect_err("there is no such fault");
    assert!(refused.to_string().contains("explode n1"));
}

#[cfg(feature = "sdk")]
#[test]
fn earlier_names_of_s3_work() {
    use sim::s3::{FalseS3, Trouble};

    let engine = Engine::new(1, Options::default());
    let control = engine.control();
    let net = Net::new(&control, NetOptions::default());
    let cold = FalseCold::new(&control.dice(), Tell::nobody());
    let s3 = FalseS3::new(&control, &net, &cold, &control.dice());
    s3.next([Trouble::SlowDown]);
    s3.mend();
    assert_eq!(s3.met(Trouble::SlowDown), 0);
}
