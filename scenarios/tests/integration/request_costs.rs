//! The cost of a request must not grow with the number of groups.

use scenarios::actor::Actor;
use scenarios::replay::Replay;

#[test]
fn requests_stay_within_their_budgets_with_many_groups() {
    Replay::like("request-costs", 1, [3, 32, 1])
        .with(Actor::Costs)
        .fault_phase(30)
        .holds();
}
