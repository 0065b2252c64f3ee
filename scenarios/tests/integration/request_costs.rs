//! The cost of a request must not grow with the number of groups.

const MANY_GROUPS: &str = r#"
scenario = "request-costs"

[parameters]
nodes = 3
groups = 32
streams = 1
fault_phase_ms = 30
recovery_phase_ms = 5000
clients = []
measures_costs = true
"#;

#[test]
fn requests_stay_within_their_budgets_with_many_groups() {
    scenarios::replay::holds(MANY_GROUPS);
}
