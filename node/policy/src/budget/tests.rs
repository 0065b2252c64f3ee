//! Which claims give way, and the accounting of those that wait.

use std::pin::pin;

use futures_util::FutureExt;
use net_testkit::run;

use super::*;

const IDLE: Duration = Duration::from_secs(1);

fn client(number: u8) -> ClientId {
    ClientId::of_address([10, 0, 0, number].into())
}

fn taken(budget: &Arc<Budget>, number: u8, amount: usize) -> Claim {
    let mut claim = budget.claim(client(number));
    assert!(claim.try_resize(amount));
    claim
}

#[test]
fn idle_claims_give_way_and_then_those_of_the_largest_client() {
    // The claims as (client, amount, is idle); the request; the revoked claims, or `None` if it is rejected.
    let table = [
        (vec![], (1, 100), Some(vec![])),
        (vec![(1, 100, true)], (2, 101), None),
        (vec![(1, 60, false), (1, 40, false)], (1, 1), None),
        (vec![(1, 60, false), (1, 40, false)], (2, 1), Some(vec![0])),
        (vec![(1, 60, false), (1, 40, true)], (1, 1), Some(vec![1])),
        (vec![(1, 99, true), (1, 1, true)], (1, 1), Some(vec![0])),
        (vec![(1, 60, false), (2, 40, false)], (2, 19), Some(vec![0])),
        (vec![(1, 60, false), (2, 40, false)], (2, 20), None),
        (vec![(1, 60, false), (2, 40, true)], (3, 1), Some(vec![1])),
        (vec![(1, 90, false), (2, 10, true)], (1, 1), None),
        (vec![(1, 25, false); 4], (2, 50), Some(vec![2, 3])),
    ];
    for (claims, (requester, amount), expected) in table {
        run(async {
            let (budget, mut holders) = (Budget::new(100, IDLE), Vec::new());
            for (number, amount, is_idle) in &claims {
                let holder = Arc::<Holder>::default();
                holder.set_waiting(is_idle.then(Instant::now));
                let claim = taken(&budget, *number, *amount).held_by(&holder);
                holders.push(holder.clone());
                drop(rt::spawn("holder", async move {
                    holder.revoked().await;
                    drop(claim);
                }));
            }
            rt::sleep(IDLE * 2).await;
            let result = budget.claim(client(requester)).resize(amount).await;
            let revoked: Vec<_> = (0..holders.len()).filter(|at| holders[*at].is_revoked()).collect();
            assert_eq!(result.is_ok(), expected.is_some(), "{claims:?}");
            assert_eq!(revoked, expected.clone().unwrap_or_default(), "{claims:?}");
        });
    }
}

#[test]
fn a_released_amount_goes_to_the_claim_that_revoked_it() {
    run(async {
        let budget = Budget::new(100, IDLE);
        let (_kept, writing) = (taken(&budget, 1, 50), taken(&budget, 1, 50));
        let mut claim = budget.claim(client(2));
        let mut resizing = pin!(claim.resize(30));
        assert!(resizing.as_mut().now_or_never().is_none());
        drop(writing);
        assert_eq!(budget.claim(client(1)).resize(21).await, Err(Exhausted));
        assert_eq!(resizing.await, Ok(()));
        assert_eq!(budget.held(), 80);
    });
}

#[test]
fn a_wait_that_is_cancelled_or_times_out_leaves_nothing() {
    run(async {
        let budget = Budget::new(100, IDLE);
        let (stuck, mut claim) = (taken(&budget, 1, 95), taken(&budget, 2, 5));
        assert!(claim.resize(20).now_or_never().is_none());
        assert_eq!(claim.resize(20).await, Err(Exhausted));
        let holder = Arc::default();
        drop(stuck.held_by(&holder));
        assert!(holder.is_revoked(), "a later holder learns of the revocation");
        assert_eq!((budget.held(), budget.promised.load(SeqCst)), (5, 0));
        assert_eq!(budget.ledger.acquire().revoked, 0);
    });
}

#[test]
fn a_repeated_claim_ends_at_its_deadline() {
    run(async {
        let budget = Budget::new(100, IDLE);
        let (_held, mut claim) = (taken(&budget, 1, 95), taken(&budget, 1, 5));
        let waited = claim.wait_for(20, Instant::now() + IDLE / 2).await;
        assert_eq!((waited, budget.held()), (Err(Exhausted), 95));
    });
}

#[test]
fn an_uncontended_claim_bypasses_the_ledger() {
    let budget = Budget::new(1600, IDLE);
    let claims = [taken(&budget, 1, 100), taken(&budget, 1, 1)];
    assert_eq!(claims.each_ref().map(|claim| claim.entry.is_some()), [false, true]);
}
