//! Peers behind a proxy that is slow, or holds data back.

use tokio::io::{AsyncRead, AsyncWrite};

use super::*;

/// [`ECHO`] has the kind of AppendEntries.
const TRANSFER: u8 = ECHO;

/// How a proxy forwards one direction of a connection.
#[derive(Clone, Copy)]
enum Pace {
    Fast,
    /// 4 KiB every 5 ms.
    Slow,
    /// Nothing after the first 64 KiB.
    Stalls,
}

async fn forward(mut from: impl AsyncRead + Unpin, mut to: impl AsyncWrite + Unpin, pace: Pace) {
    let (mut piece, mut total) = (vec![0; 4 << 10], 0);
    while let Ok(len @ 1..) = from.read(&mut piece).await
        && to.write_all(&piece[..len]).await.is_ok()
    {
        total += len;
        match pace {
            Pace::Slow => rt::sleep(Duration::from_millis(5)).await,
            Pace::Stalls if total > 64 << 10 => future::pending().await,
            Pace::Fast | Pace::Stalls => {}
        }
    }
}

/// Node 1 reaches node 2 through a proxy. It forwards so many connections, and closes further ones.
async fn proxied(paces: [Pace; 2], connections: usize, options: PeerOptions) -> (Peers, TestNode) {
    // Node 2 cannot connect back, which would tell node 1 the direct address.
    let one = Peers::start(
        Open::new(1, "127.0.0.1:1", "prod"),
        options.clone(),
        &RngSource::from_seed(1),
    );
    let two = start_node("prod", 2, "127.0.0.1:0", options).await;
    let listener = listen("127.0.0.1:0").await;
    let (proxy, target) = (listener.local_addr().unwrap().to_string(), two.address.clone());
    drop(rt::spawn("proxy", async move {
        for _ in 0..connections {
            let (near_in, near_out) = tokio::io::split(listener.accept().await.unwrap().0);
            let (far_in, far_out) = tokio::io::split(TcpStream::connect(&target).await.unwrap());
            drop(rt::spawn("requests", forward(near_in, far_out, paces[0])));
            drop(rt::spawn("responses", forward(far_in, near_out, paces[1])));
        }
        loop {
            drop(listener.accept().await);
        }
    }));
    one.set_address(MemberId(2), &proxy);
    until("connected", || one.is_connected(MemberId(2))).await;
    (one, two)
}

fn bytes(len: usize) -> Vec<Bytes> {
    vec![Bytes::from(vec![0; len])]
}

#[test]
fn transfers_outlast_their_deadline_and_the_queue_limit_while_the_connection_makes_progress() {
    // Slow requests, then slow responses. The last transfer ends after 2.5 s at the earliest.
    for paces in [[Pace::Slow, Pace::Fast], [Pace::Fast, Pace::Slow]] {
        run(async {
            let options = PeerOptions {
                queue_bytes_max: 100 << 10,
                ..PeerOptions::default()
            };
            let (one, _two) = proxied(paces, 2, options).await;
            let deadline = Duration::from_secs(1);
            let call = |len| one.call(MemberId(2), TRANSFER, GroupId(0), bytes(len), deadline);
            for answer in join_all([1536 << 10, 256 << 10, 256 << 10].map(call)).await {
                answer.unwrap();
            }
        });
    }
}

#[test]
fn a_stalled_transfer_fails_and_delays_no_urgent_call() {
    for paces in [[Pace::Stalls, Pace::Fast], [Pace::Fast, Pace::Stalls]] {
        run(async {
            let options = PeerOptions {
                ping_every: LONG,
                ..PeerOptions::default()
            };
            // A handshake may time out on a busy machine, and needs another connection then.
            let (one, _two) = proxied(paces, usize::MAX, options).await;
            let deadline = Duration::from_millis(500);
            let transfer = one.call(MemberId(2), TRANSFER, GroupId(0), bytes(1 << 20), deadline);
            assert_eq!(transfer.await.unwrap_err().kind, PeerErrorKind::Deadline);
            let urgent = || one.call_urgent(MemberId(2), ECHO, GroupId(0), text("x"), deadline);
            // The urgent connection may still be opening.
            while urgent().await.is_err() {}
        });
    }
}

#[test]
fn urgent_calls_use_the_main_connection_if_the_peer_accepts_no_other() {
    run(async {
        let (one, _two) = proxied([Pace::Fast; 2], 1, quick()).await;
        for _ in 0..10 {
            let urgent = one.call_urgent(MemberId(2), ECHO, GroupId(0), text("x"), LONG);
            assert_eq!(urgent.await.unwrap(), "1 0 x");
            rt::sleep(quick().backoff_min).await;
        }
    });
}
