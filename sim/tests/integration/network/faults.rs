//! Cuts, resets, host faults, and HTTP under them.

use super::*;

#[test]
fn a_cut_holds_bytes_back_and_a_heal_lets_them_through() {
    run(5, serve(echo), |_, net| async move {
        let mut stream = connect().await;
        net.cut(CLIENT, SERVER);
        assert!(rt::timeout(secs(2), round_trip(&mut stream, b"one")).await.is_err());
        net.heal_all();
        let (result, took) = timed(receive(&mut stream, b"one")).await;
        assert!(result.is_ok() && took < secs(5), "{result:?} after {took:?}");
    });
}

#[test]
fn a_heal_ends_the_delay_of_bytes_in_flight() {
    for link in [link(|it| it.latency = secs(60)), link(|it| it.bandwidth = Some(1))] {
        run(5, serve(echo), |_, net| async move {
            let mut stream = connect().await;
            net.set_link(CLIENT, SERVER, link);
            assert!(rt::timeout(secs(1), round_trip(&mut stream, &[7; 60])).await.is_err());
            net.heal_all();
            let received = rt::timeout(secs(3), receive(&mut stream, &[7; 60])).await;
            assert!(matches!(received, Ok(Ok(()))), "{link:?}: {received:?}");
        });
    }
}

#[test]
fn a_long_cut_kills_connections_and_hangs_attempts() {
    run(6, serve(echo), |_, net| async move {
        let mut stream = connect().await;
        net.cut(CLIENT, SERVER);
        let (result, took) = timed(round_trip(&mut stream, b"one")).await;
        assert_eq!(error_kind(result), Some(ErrorKind::TimedOut));
        assert!((secs(5)..secs(25)).contains(&took), "{took:?}");
        let (result, took) = timed(try_connect()).await;
        assert_eq!(error_kind(result), Some(ErrorKind::TimedOut));
        assert!(took >= secs(19), "{took:?}");
        // An attempt that began during the cut succeeds after it.
        let attempt = rt::spawn("attempt", try_connect());
        rt::sleep(millis(500)).await;
        net.heal(CLIENT, SERVER);
        assert!(attempt.await.expect("no panic").is_ok());
    });
}

#[test]
fn a_one_way_cut_lets_requests_through_and_loses_the_answers() {
    let received = Arc::new(AtomicUsize::new(0));
    let count = Arc::clone(&received);
    let server = async move {
        let (mut stream, _) = listen().await.accept().await.expect("a listener");
        let mut buf = [0; 64];
        while let Ok(read @ 1..) = stream.read(&mut buf).await {
            count.fetch_add(read, Ordering::Relaxed);
            let _ = stream.write_all(&buf[..read]).await;
        }
    };
    run(7, server, |_, net| async move {
        let mut stream = connect().await;
        net.cut_one_way(SERVER, CLIENT);
        assert!(rt::timeout(secs(1), round_trip(&mut stream, b"one")).await.is_err());
        assert_eq!(received.load(Ordering::Relaxed), 3, "the request arrived");
        let unacknowledged = receive(&mut stream, b"one").await;
        assert_eq!(error_kind(unacknowledged), Some(ErrorKind::TimedOut));
    });
}

#[test]
fn a_clogged_link_holds_bytes_back_without_a_timeout() {
    run(8, serve(echo), |_, net| async move {
        let mut stream = connect().await;
        net.clog(CLIENT, SERVER);
        assert!(rt::timeout(secs(300), round_trip(&mut stream, b"one")).await.is_err());
        net.heal(CLIENT, SERVER);
        receive(&mut stream, b"one").await.expect("an open connection");
    });
}

#[test]
fn both_sides_get_a_reset() {
    let (sender, there) = tokio::sync::oneshot::channel();
    let server = async move {
        let (mut stream, _) = listen().await.accept().await.expect("a listener");
        sender.send(error_kind(stream.read_u8().await)).expect("the test waits");
    };
    run(9, server, |_, net| async move {
        let mut stream = connect().await;
        rt::sleep(millis(10)).await;
        net.reset_connections(CLIENT, SERVER);
        assert_eq!(error_kind(stream.read_u8().await), Some(ErrorKind::ConnectionReset));
        assert_eq!(there.await, Ok(Some(ErrorKind::ConnectionReset)));
    });
}

#[test]
fn peers_of_a_crashed_process_learn_of_it_at_once() {
    let test = |control: Control, _| async move {
        let mut stream = connect().await;
        round_trip(&mut stream, b"one").await.expect("an open connection");
        control.kill(SERVER, Down::Crash);
        let (end, took) = timed(stream.read(&mut [0; 8])).await;
        assert!(took < millis(50));
        assert_eq!(error_kind(try_connect().await), Some(ErrorKind::ConnectionRefused));
        end.map_err(|error| error.kind())
    };
    let ends: Vec<_> = (0..20).map(|seed| run(seed, serve(echo), test)).collect();
    assert!(ends.contains(&Ok(0)), "{ends:?}");
    assert!(ends.contains(&Err(ErrorKind::ConnectionReset)), "{ends:?}");
}

#[test]
fn peers_learn_of_a_power_loss_when_the_machine_is_back() {
    run(11, serve(echo), |control, _| async move {
        let (mut idle, mut busy) = (connect().await, connect().await);
        control.kill(SERVER, Down::PowerLoss);
        let silence = rt::timeout(secs(60), idle.read_u8()).await;
        assert!(silence.is_err(), "no data and no end");
        let gave_up = round_trip(&mut busy, b"one").await;
        assert_eq!(error_kind(gave_up), Some(ErrorKind::TimedOut));
        let attempt = rt::spawn("attempt", try_connect());
        rt::sleep(millis(100)).await;
        control.boot(SERVER);
        // The machine is back without its connections, and no program listens yet.
        let reset = round_trip(&mut idle, b"one").await;
        assert_eq!(error_kind(reset), Some(ErrorKind::ConnectionReset));
        let refused = attempt.await.expect("no panic");
        assert_eq!(error_kind(refused), Some(ErrorKind::ConnectionRefused));
    });
}

#[test]
fn a_frozen_host_accepts_connections_and_data_and_answers_later() {
    run(12, serve(echo), |control, _| async move {
        control.freeze(SERVER);
        let mut stream = connect().await;
        assert!(rt::timeout(secs(60), round_trip(&mut stream, b"one")).await.is_err());
        control.thaw(SERVER);
        receive(&mut stream, b"one").await.expect("an open connection");
    });
}

/// Answers every request with its body, by any version of HTTP.
async fn http_echo(stream: TcpStream) {
    let (io, protocol) = match sniff(stream, secs(5)).await {
        Ok(Sniffed::Http1(io)) => (io, Protocol::Http1),
        Ok(Sniffed::Http2(io)) => (io, Protocol::Http2),
        Ok(Sniffed::Peer(_)) | Err(_) => return,
    };
    let service = service_fn(|request: Request<hyper::body::Incoming>| async move {
        let body = request.into_body().collect().await?.to_bytes();
        Ok::<_, hyper::Error>(Response::new(Full::new(body)))
    });
    let _ = serve_connection(io, protocol, service, &Limits::default(), &Shutdown::new()).await;
}

fn post(body: impl Into<Bytes>) -> Request<Full<Bytes>> {
    let head = Request::post(format!("http://{}/echo", address()));
    head.body(Full::new(body.into())).expect("valid")
}

#[test]
fn http_runs_are_deterministic() {
    let test = |control: Control, _| async move {
        let client = Client::default();
        for n in 0..40_usize {
            let body = vec![b'x'; n * 1_000];
            let answer = client.call(post(body.clone()), secs(10)).await.expect("an answer");
            assert_eq!(answer.into_body(), body);
        }
        (control.hash(), control.now_ns())
    };
    let [first, again, other] = [1, 1, 2].map(|seed| run(seed, serve(http_echo), test));
    assert_eq!(first, again);
    assert_ne!(first, other);
}

#[test]
fn a_call_knows_whether_anything_was_sent() {
    run(13, serve(http_echo), |control, net| async move {
        let client = Client::default();
        let call = || client.call(post("x"), secs(3));
        call().await.expect("an answer");
        // Over a reused connection: the request was sent, and its outcome is unknown.
        net.cut(CLIENT, SERVER);
        assert!(call().await.expect_err("no answer").sent);
        // Over a new one, which can't be established.
        assert!(!call().await.expect_err("no connection").sent);
        net.heal_all();
        control.kill(SERVER, Down::Crash);
        assert!(!call().await.expect_err("refused").sent);
    });
}

/// Checks the order of the bytes that [`write_pattern`] sends, and counts them.
async fn read_pattern(mut stream: TcpStream, total: Arc<AtomicUsize>) {
    let (mut buf, mut at) = ([0; 3_000], 0_usize);
    while let Ok(read @ 1..) = stream.read(&mut buf).await {
        for byte in &buf[..read] {
            assert_eq!(usize::from(*byte), at % 251, "byte {at}");
            at += 1;
        }
        total.fetch_add(read, Ordering::Relaxed);
    }
}

async fn write_pattern() {
    let sent: Vec<u8> = (0..251_000_u32).map(|n| (n % 251) as u8).collect();
    loop {
        if let Ok(Ok(mut stream)) = rt::timeout(secs(3), try_connect()).await {
            for piece in sent.chunks(777) {
                rt::sleep(millis(1)).await;
                if !matches!(rt::timeout(secs(3), stream.write_all(piece)).await, Ok(Ok(()))) {
                    break;
                }
            }
        }
        rt::sleep(millis(10)).await;
    }
}

/// Under any faults, a reader gets a prefix of what was written; after recovery, data flows.
#[test]
fn bytes_stay_in_order_under_faults_and_flow_afterwards() {
    let mut received = 0;
    for seed in 0..25 {
        let (mut engine, net) = two_hosts(seed);
        let (control, other, total) = (engine.control(), engine.host("other"), Arc::new(AtomicUsize::new(0)));
        let start_server = || {
            let total = Arc::clone(&total);
            let server = serve(move |stream| read_pattern(stream, Arc::clone(&total)));
            drop(control.spawn_on(SERVER, "server", server));
        };
        start_server();
        for host in [CLIENT, other] {
            drop(control.spawn_on(host, "writer", write_pattern()));
        }
        let storm = async {
            for _ in 0..60 {
                rt::sleep(millis(rt::random_u64() % 800)).await;
                let (x, y) = [(CLIENT, SERVER), (SERVER, other)][rt::random_u64() as usize % 2];
                match rt::random_u64() % 12 {
                    0 => net.cut(x, y),
                    1 => net.cut_one_way(x, y),
                    2 => net.cut_one_way(y, x),
                    3 => net.clog(x, y),
                    4 => net.set_link(x, y, link(|it| (it.loss, it.reset) = (0.2, 0.01))),
                    5 => net.set_link(x, y, link(|it| it.bandwidth = Some(50_000))),
                    6 => net.reset_connections(x, y),
                    7 => net.reset_all_of(SERVER),
                    8 => control.freeze(SERVER),
                    9 => control.thaw(SERVER),
                    10 => {
                        control.kill(SERVER, [Down::Crash, Down::PowerLoss][rt::random_u64() as usize % 2]);
                        rt::sleep(millis(rt::random_u64() % 8_000)).await;
                        control.boot(SERVER);
                        start_server();
                    }
                    _ => net.heal_all(),
                }
            }
            net.heal_all();
            control.thaw(SERVER);
        };
        engine.run_until(storm).unwrap_or_else(|halt| panic!("{halt}"));
        let before = total.load(Ordering::Relaxed);
        engine.run_for(secs(30)).unwrap_or_else(|halt| panic!("{halt}"));
        let after = total.load(Ordering::Relaxed);
        assert!(
            after > before + 1_000_000,
            "seed {seed}: {before} bytes under faults, {after} after recovery"
        );
        received += before;
    }
    assert!(received > 1_000_000, "{received}");
}

#[test]
fn a_hundred_simulations_with_connections_are_freed() {
    let alive = Arc::new(());
    for seed in 0..100 {
        let (mut engine, net) = two_hosts(seed);
        drop(engine.spawn_on(SERVER, "server", serve(http_echo)));
        let (control, alive) = (engine.control(), Arc::clone(&alive));
        drop(engine.spawn_on(CLIENT, "test", async move {
            let client = Client::default();
            for _ in 0..5 {
                let _ = client.call(post("x"), secs(3)).await;
            }
            control.kill(SERVER, Down::PowerLoss);
            std::future::pending::<()>().await;
            drop((alive, net, client));
        }));
        engine.run_for(secs(1)).expect("a run");
    }
    assert_eq!(Arc::strong_count(&alive), 1);
}
