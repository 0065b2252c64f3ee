//! Configurations as people write them, and the answers to them.

use node_model::ids::NodeId;

use super::*;

/// A typical member of a cluster.
const CLUSTER: &str = r#"
version = 1
[server]
node_id = 1
listen = "0.0.0.0:4437"
advertise = "10.0.0.1:4437"
data_dir = "/var/lib/holdfast"
[cluster]
name = "prod"
bootstrap_node_id = 1
routes = ["10.0.0.2:4437", "10.0.0.3:4437"]
groups = 16
[http]
long_poll_timeout = "20s"
max_body = "32MiB"
[cold]
backend = "none"
[access]
required = false
"#;

/// The configuration without any settings.
fn standalone() -> Config {
    let mut config = Config::default();
    config.cold.backend = ColdBackend::Local;
    config
}

fn flags(flags: &[(&'static str, &str)]) -> Overrides {
    Overrides(flags.iter().map(|(flag, value)| (*flag, (*value).to_owned())).collect())
}

fn check(text: &str) -> Result<Config, Vec<ConfigProblem>> {
    Config::check(text, [], &Overrides::default())
}

fn check_env(text: &str, env: &[(&str, &str)]) -> Result<Config, Vec<ConfigProblem>> {
    Config::check(
        text,
        env.iter().map(|(name, value)| (name.to_string(), value.to_string())),
        &Overrides::default(),
    )
}

/// The errors, one per line.
fn errors(checked: Result<Config, Vec<ConfigProblem>>) -> Vec<String> {
    checked
        .err()
        .unwrap_or_default()
        .iter()
        .map(ToString::to_string)
        .collect()
}

/// The errors of a file with a version and these lines.
fn errors_of(lines: &str) -> Vec<String> {
    errors(check(&format!("version = 1\n{lines}")))
}

/// The warnings about a valid file, one per line.
fn warnings_of(text: &str) -> Vec<String> {
    let checked = Config::read(Some(text), [], &Overrides::default()).expect("a valid configuration");
    checked.warnings.iter().map(ToString::to_string).collect()
}

#[test]
fn settings_for_placement_are_checked() {
    let cluster = "[cluster]\nname = \"prod\"\nbootstrap_node_id = 1\nroutes = [\"a:1\"]\n";
    let check = |server: &str, rest: &str| {
        let file = format!("version = 1\n[server]\nadvertise = \"b:1\"\n{server}\n{rest}");
        Config::check(&file, [], &Overrides::default())
    };
    let edge = "node_id = 2\nrole = \"edge\"\nzone = \"eu-central-1a\"";
    assert_eq!(check(edge, cluster).unwrap().server.role, NodeRole::Edge);
    for (server, rest, expected) in [
        ("zone = \"\"", cluster.to_owned(), "non-empty"),
        ("zone = \"a b\"", cluster.to_owned(), "invalid name"),
        ("", format!("{cluster}voters = 4"), "use an odd number"),
        ("", format!("{cluster}voters = 1"), "cluster.voters"),
        ("role = \"learner\"", cluster.to_owned(), "the bootstrap node cannot be"),
        (edge, String::new(), "requires a [cluster] section"),
        ("", format!("{cluster}[raft]\nlog_format = 11"), "raft.log_format"),
    ] {
        let problems = check(server, &rest).unwrap_err();
        assert!(
            matches!(&problems[..], [it] if it.to_string().contains(expected)),
            "{problems:?}"
        );
    }
}

#[test]
fn no_setting_is_required() {
    let config = check("").expect("a valid configuration");
    assert_eq!(config, standalone());
    assert_eq!(
        (config.server.listen.as_str(), config.server.data_dir.as_str()),
        ("127.0.0.1:4437", "./data")
    );
    assert_eq!(
        (config.cluster.is_none(), config.advertised()),
        (true, "127.0.0.1:4437")
    );
    assert_eq!(config.validate(), Ok(()));
    assert_eq!(check("# only a comment\n"), Ok(config));
}

#[test]
fn the_file_of_a_cluster_member_is_valid() {
    let config = check(CLUSTER).expect("a valid configuration");
    let cluster = config.cluster.as_ref().expect("a value");
    assert_eq!(
        (cluster.name.as_str(), cluster.bootstrap_node_id, cluster.groups),
        ("prod", NodeId(1), Some(16))
    );
    assert_eq!(cluster.routes, ["10.0.0.2:4437", "10.0.0.3:4437"]);
    assert_eq!(config.http.max_body, 32 << 20);
    assert_eq!(config.advertised(), "10.0.0.1:4437");
}

#[test]
fn a_boolean_is_true_or_false() {
    let found = |config: Result<Config, _>| config.ok().map(|config| config.http.offset_in_cursors);
    let table = [
        ("false", Some(false)),
        ("true", Some(true)),
        ("0", None),
        ("\"off\"", None),
    ];
    for (text, expected) in table {
        let file = format!("version = 1\nhttp.offset_in_cursors = {text}");
        assert_eq!(found(check(&file)), expected, "{text}");
        let env = [("HOLDFAST_HTTP_OFFSET_IN_CURSORS", text)];
        assert_eq!(found(check_env("version = 1", &env)), expected, "{text}");
    }
}

#[test]
fn variables_override_the_file_and_flags_override_both() {
    let env = [
        ("HOLDFAST_SERVER_LISTEN", "127.0.0.9:1"),
        ("HOLDFAST_SERVER_NODE_ID", "2"),
        ("PATH", "/bin"),
    ];
    let env = env.map(|(name, value)| (name.to_owned(), value.to_owned()));
    let flags = flags(&[("--node-id", "3")]);
    let config = Config::check(
        "version = 1\nserver.data_dir = \"d\"\nserver.listen = \"1.1.1.1:1\"",
        env,
        &flags,
    );
    let server = config.expect("a valid configuration").server;
    assert_eq!(
        (server.data_dir.as_str(), server.listen.as_str(), server.node_id),
        ("d", "127.0.0.9:1", NodeId(3))
    );
}

#[test]
fn every_flag_overrides_only_its_own_variable_and_line() {
    let file = "version = 1\n[server]\nnode_id = 1\nlisten = \"127.0.0.1:1\"\nadvertise = \"f:2\"\ndata_dir = \"f\"\n";
    let env = [
        ("HOLDFAST_SERVER_NODE_ID", "2"),
        ("HOLDFAST_SERVER_LISTEN", "127.0.0.1:2"),
        ("HOLDFAST_SERVER_ADVERTISE", "e:2"),
        ("HOLDFAST_SERVER_DATA_DIR", "e"),
    ];
    let env = || env.map(|(name, value)| (name.to_owned(), value.to_owned()));
    let server = |env: Vec<(String, String)>, flags: &Overrides| {
        let server = Config::check(file, env, flags).expect("a valid configuration").server;
        let advertise = server.advertise.expect("a value");
        (server.node_id, server.listen, advertise, server.data_dir)
    };
    let found =
        |id, listen: &str, advertise: &str, data: &str| (NodeId(id), listen.into(), advertise.into(), data.into());

    let none = Overrides::default();
    assert_eq!(server(Vec::new(), &none), found(1, "127.0.0.1:1", "f:2", "f"));
    assert_eq!(server(env().into(), &none), found(2, "127.0.0.1:2", "e:2", "e"));
    let all = flags(&[
        ("--node-id", "3"),
        ("--listen", "127.0.0.1:3"),
        ("--advertise", "c:2"),
        ("--data-dir", "c"),
    ]);
    for env in [Vec::new(), env().into()] {
        assert_eq!(server(env, &all), found(3, "127.0.0.1:3", "c:2", "c"));
    }
    let listen = flags(&[("--listen", "127.0.0.1:3")]);
    let advertise = flags(&[("--advertise", "c:2")]);
    let data_dir = flags(&[("--data-dir", "c")]);
    assert_eq!(server(env().into(), &listen), found(2, "127.0.0.1:3", "e:2", "e"));
    assert_eq!(server(env().into(), &advertise), found(2, "127.0.0.1:2", "c:2", "e"));
    assert_eq!(server(env().into(), &data_dir), found(2, "127.0.0.1:2", "e:2", "c"));
}

#[test]
fn a_list_in_the_environment_is_separated_by_commas() {
    let config = check_env(CLUSTER, &[("HOLDFAST_CLUSTER_ROUTES", "b:1, c:2")]).expect("a valid configuration");
    assert_eq!(config.cluster.expect("a value").routes, ["b:1", "c:2"]);
    let wrong = check_env(CLUSTER, &[("HOLDFAST_CLUSTER_ROUTES", "b:1,,c:2")]);
    assert_eq!(
        errors(wrong),
        ["HOLDFAST_CLUSTER_ROUTES: cluster.routes: expected a list of non-empty strings"]
    );
}

#[test]
fn an_unknown_key_is_answered_with_the_most_similar() {
    assert_eq!(
        errors_of("[server]\nnode = 1"),
        ["line 3: server.node: unknown setting: did you mean server.node_id?"]
    );
    assert_eq!(
        errors_of("[htttp]\nmax_body = 1"),
        ["line 2: htttp: unknown section: did you mean [http]?"]
    );
    assert_eq!(
        errors_of("listen = \"a\""),
        ["line 2: listen: unknown setting: did you mean server.listen?"]
    );
    // A right name in a wrong section is nearer than a wrong name in the right one.
    assert_eq!(
        errors_of("[http]\nlisten = \"a\""),
        ["line 3: http.listen: unknown setting: did you mean server.listen?"]
    );
}

#[test]
fn a_name_without_a_similar_one_gets_no_suggestion() {
    let hints = [
        errors_of("[server]\nfrobnicate = 1"),
        errors_of("[server]\nport = 4437"),
        errors_of("[kubernetes]\nreplicas = 3"),
        errors_of("colour = \"red\""),
        errors(check_env("", &[("HOLDFAST_KUBERNETES", "x")])),
    ];
    for hint in hints {
        assert!(hint.len() == 1 && !hint[0].contains("did you mean"), "{hint:?}");
    }
}

#[test]
fn an_empty_file_gets_a_warning() {
    for text in ["", "\n", "# a comment\n", "\u{feff}"] {
        let warnings = warnings_of(text);
        assert!(
            warnings.len() == 1 && warnings[0].contains("has no settings"),
            "{warnings:?}"
        );
    }
    let without = Config::read(None, [], &Overrides::default()).expect("a valid configuration");
    assert_eq!(without.warnings, []);
}

#[test]
fn byte_order_mark_line_ends_and_letter_case_are_ignored() {
    let good = check(CLUSTER);
    assert_eq!(check(&format!("\u{feff}{CLUSTER}")), good);
    assert_eq!(check(&CLUSTER.replace('\n', "\r\n")), good);
    assert_eq!(check(&CLUSTER.replace("\"none\"", "\"None\"")), good);
    assert_eq!(check(&CLUSTER.replace("32MiB", "32mib")), good);
    assert_eq!(check(&CLUSTER.replace("node_id = 1", "node_id = \"1\"")), good);
    let pasted = errors(check(&CLUSTER.replace("node_id =", "node_id\u{a0}=")));
    assert!(pasted[0].contains("no-break space"), "{pasted:?}");
}

#[test]
fn an_invalid_file_still_gives_the_log_format() {
    let text = "version = 1\n[log]\nformat = \"json\"\n[server\n";
    let refused = Config::read(Some(text), [], &Overrides::default()).expect_err("no TOML");
    assert_eq!(refused.log_output, LogOutput::Json);
}

#[test]
fn a_file_of_ursula_is_translated() {
    let text = r#"
        [server]
        hot_payload_backend = "rocksdb"
        write_only_leader = true
        [cold]
        backend = "s3"
        s3_bucket = "events"
        s3_region = "eu-central-1"
        s3_endpoint = "http://minio:9000"
        s3_access_key_id = "$ID"
        s3_secret_access_key = "$SECRET"
        s3_session_token = "$TOKEN"
    "#;
    let config = check(text).expect("a valid configuration");
    let given = |text: &str| Some(text.to_owned());
    let expected = S3 {
        bucket: given("events"),
        region: given("eu-central-1"),
        endpoint: given("http://minio:9000"),
        addressing: S3Addressing::Path,
        access_key_id: given("$ID"),
        secret_access_key: given("$SECRET"),
        session_token: given("$TOKEN"),
        ..S3::default()
    };
    assert_eq!((config.cold.backend, config.s3), (ColdBackend::S3, expected));
    let warnings = warnings_of(text);
    assert_eq!(warnings.len(), 11, "{warnings:#?}");
    assert!(
        warnings.contains(&"line 7: cold.s3_bucket: translated this Ursula setting: rename it to s3.bucket".to_owned())
    );

    assert_eq!(
        check("[cold]\nbackend = \"fs\"").map(|config| config.cold.backend),
        Ok(ColdBackend::Local)
    );
}

#[test]
fn the_peers_in_a_file_of_ursula_become_the_cluster() {
    let text = r#"
        access.required = false
        [server]
        listen = "0.0.0.0:4437"
        [runtime]
        core_count = 16
        [raft]
        node_id = 1
        group_count = 256
        init_membership_per_group = true
        [raft.wal]
        backend = "disk"
        path = "/var/lib/streams"
        [storage.cold]
        backend = "s3"
        root = "prod"
        flush_size = "8MiB"
        [storage.cold.s3]
        bucket = "events"
        region = "eu-central-1"
        [[raft.peers]]
        node_id = 1
        url = "http://10.0.0.1:4437"
        [[raft.peers]]
        node_id = 2
        url = "http://10.0.0.2:4437"
    "#;
    let second = flags(&[("--node-id", "2")]);
    let config = Config::read(Some(text), [], &second)
        .expect("a valid configuration")
        .config;
    let cluster = config.cluster.as_ref().expect("a value");
    assert_eq!((cluster.bootstrap_node_id, cluster.groups), (NodeId(1), None));
    assert_eq!(cluster.routes, ["10.0.0.1:4437"]);
    assert_eq!(
        (config.server.node_id, config.advertised()),
        (NodeId(2), "10.0.0.2:4437")
    );
    assert_eq!(config.server.data_dir, "/var/lib/streams");
    assert_eq!(config.s3.prefix.as_deref(), Some("prod"));

    let fourth = flags(&[("--node-id", "4")]);
    let refused = Config::read(Some(text), [], &fourth).expect_err("node 4 is not listed");
    assert!(
        refused.problems[0]
            .to_string()
            .contains("does not list this node (node 4)"),
        "{refused:?}"
    );
    let twice = format!("{text}\n[cluster]\nname = \"prod\"\nbootstrap_node_id = 1");
    assert!(errors(check(&twice))[0].contains("raft.peers"), "{:?}", check(&twice));
}

#[test]
fn a_variable_of_ursula_gets_a_warning_and_is_ignored() {
    let env = [("URSULA_COLD_S3_BUCKET".to_owned(), "b".to_owned())];
    let checked = Config::read(None, env, &Overrides::default()).expect("a valid configuration");
    assert_eq!(checked.config, standalone());
    assert_eq!(
        checked.warnings[0].to_string(),
        "URSULA_COLD_S3_BUCKET: Ursula variable is ignored: set HOLDFAST_S3_BUCKET"
    );
}

#[test]
fn a_secret_may_be_in_the_variable_of_its_setting() {
    let file = "version = 1\n[cold]\nbackend = \"s3\"\n[s3]\nbucket = \"b\"\naccess_key_id = \"id\"";
    let config = check_env(file, &[("HOLDFAST_S3_SECRET_ACCESS_KEY", "hush")]).expect("a valid configuration");
    assert_eq!(config.s3.secret_access_key.as_deref(), Some("hush"));
}

#[test]
fn two_names_of_a_setting_must_have_the_same_value() {
    let both = |old: &str, new: &str| format!("version = 1\n[cold]\ns3_bucket = {old:?}\n[s3]\nbucket = {new:?}");
    assert_eq!(errors(check(&both("a", "a"))), [""; 0]);
    let answers = errors(check(&both("a", "b")));
    assert!(
        answers.len() == 1 && answers[0].contains("cold.s3_bucket") && answers[0].contains("s3.bucket:"),
        "{answers:?}"
    );
}

#[test]
fn a_plain_secret_in_a_file_of_ursula_gets_a_warning_and_is_masked() {
    let text =
        "[cold]\nbackend = \"s3\"\ns3_bucket = \"b\"\ns3_access_key_id = \"id\"\ns3_secret_access_key = \"hush\"";
    let config = check(text).expect("a valid configuration");
    assert_eq!(config.s3.secret_access_key.as_deref(), Some("hush"));
    assert_eq!(config.validate(), Ok(()));
    assert!(
        warnings_of(text)
            .iter()
            .any(|warning| warning.contains("in plain text"))
    );
    assert!(!config.to_toml().contains("hush"), "{}", config.to_toml());
}

#[test]
fn an_unknown_variable_is_answered_with_the_most_similar() {
    assert_eq!(
        errors(check_env("", &[("HOLDFAST_SERVER_LISTN", "x")])),
        ["HOLDFAST_SERVER_LISTN: unknown environment variable: did you mean HOLDFAST_SERVER_LISTEN?"]
    );
}

#[test]
fn variables_of_kubernetes_are_ignored() {
    let links = [
        ("HOLDFAST_SERVICE_HOST", "10.0.0.1"),
        ("HOLDFAST_SERVICE_PORT", "4437"),
        ("HOLDFAST_SERVICE_PORT_HTTP", "4437"),
        ("HOLDFAST_PORT", "tcp://10.0.0.1:4437"),
        ("HOLDFAST_PEERS_PORT_4437_TCP", "tcp://10.0.0.1:4437"),
        ("HOLDFAST_PEERS_PORT_4437_TCP_ADDR", "10.0.0.1"),
    ];
    assert_eq!(check_env("", &links), Ok(standalone()));
    assert_eq!(
        errors(check_env("", &[("HOLDFAST_SERVER_PORT", "4437")])).len(),
        1,
        "Kubernetes does not set this one"
    );
}

#[test]
fn a_value_of_the_wrong_type_is_answered_with_the_right_format() {
    let table = [
        (
            "[server]\nnode_id = \"one\"",
            "line 3: server.node_id: expected a non-negative integer",
        ),
        (
            "[server]\nnode_id = -1",
            "line 3: server.node_id: expected a non-negative integer",
        ),
        (
            "[server]\nnode_id = 1.5",
            "line 3: server.node_id: expected a non-negative integer",
        ),
        (
            "[server]\nlisten = 4437",
            "line 3: server.listen: expected a non-empty string",
        ),
        (
            "[server]\nadvertise = \"\"",
            "line 3: server.advertise: expected a non-empty string",
        ),
        (
            "[http]\nmax_body = 33554432",
            "line 3: http.max_body: expected a size with a unit, such as \"32MiB\" or \"8MB\"",
        ),
        (
            "[http]\nmax_body = \"32M\"",
            "line 3: http.max_body: the unit M can be binary or decimal: write MiB or MB",
        ),
        (
            "[raft]\nlease = \"5M\"",
            "line 3: raft.lease: the unit M can mean minutes or months: write min or months",
        ),
        (
            "[raft]\nlease = 20",
            "line 3: raft.lease: expected a duration with a unit, such as \"20s\"",
        ),
        (
            "[http]\nwrite_routing = \"ask\"",
            "line 3: http.write_routing: expected one of \"forward\", \"redirect\"",
        ),
        (
            "server = 1",
            "line 2: server: expected a section: write [server] on a separate line",
        ),
    ];
    for (lines, answer) in table {
        assert_eq!(errors_of(lines), [answer], "{lines}");
    }
}

#[test]
fn a_value_out_of_bounds_is_answered_with_the_bounds() {
    let table = [
        (
            "[server]\nnode_id = 0",
            "line 3: server.node_id: 0 is out of range: must be between 1 and 4294967295",
        ),
        (
            "[http]\nmax_body = \"1B\"",
            "line 3: http.max_body: 1B is out of range: must be between 1KiB and 512MiB",
        ),
        (
            "[http]\nlong_poll_timeout = \"1h\"",
            "line 3: http.long_poll_timeout: 1h is out of range: must be between 100ms and 5m",
        ),
        (
            "[raft]\nlog_format = 11",
            "line 3: raft.log_format: 11 is out of range: must be between 12 and 13; remove the setting, and restart all \
             nodes with the previous release before you install this one",
        ),
    ];
    for (lines, answer) in table {
        assert_eq!(errors_of(lines), [answer], "{lines}");
    }
    for groups in ["0", "1025", "99999999999"] {
        let answers = errors(check(&CLUSTER.replace("groups = 16", &format!("groups = {groups}"))));
        assert!(
            answers.len() == 1 && answers[0].ends_with("must be between 1 and 1024"),
            "{answers:?}"
        );
    }
}

#[test]
fn a_file_needs_its_version() {
    assert_eq!(
        warnings_of("[server]\nnode_id = 1"),
        ["version: not set, assuming 1: add `version = 1` at the top of the file"]
    );
    assert_eq!(warnings_of("version = 1\n[server]\nnode_id = 1"), [""; 0]);
    assert_eq!(
        errors(check("version = 2")),
        ["line 1: version: unsupported version 2: this release supports only version 1"]
    );
}

#[test]
fn a_syntax_error_is_reported_with_its_line() {
    let answers = errors_of("[server\nnode_id = 1");
    assert!(answers[0].starts_with("line 2: invalid TOML: "), "{answers:?}");
    assert!(
        !errors_of("[server]\nnode_id = 1\nnode_id = 2").is_empty(),
        "a key given twice"
    );
    assert!(!errors_of("\u{0}").is_empty());
}

#[test]
fn a_cluster_needs_a_name_and_a_bootstrap_node() {
    assert_eq!(
        errors_of("[cluster]"),
        [
            "cluster.name: required in [cluster]: set the same name on every node",
            "cluster.bootstrap_node_id: required in [cluster]: set it to the number of the bootstrap node, the same on every node",
        ]
    );
    let answers = errors(check(&CLUSTER.replace("\"prod\"", "\"a b\"")));
    assert_eq!(
        answers,
        ["line 9: cluster.name: invalid name \"a b\": use at most 64 letters, digits, dots, dashes and underscores"]
    );
}

#[test]
fn routes_require_an_advertised_address() {
    assert_eq!(
        errors(check(&CLUSTER.replace("advertise = \"10.0.0.1:4437\"", ""))),
        ["server.advertise: required with cluster.routes: set the HOST:PORT at which peers reach this node"]
    );
}

#[test]
fn routes_list_each_node_once() {
    let with = |routes: &str| {
        errors(check(
            &CLUSTER.replace("[\"10.0.0.2:4437\", \"10.0.0.3:4437\"]", routes),
        ))
        .into_iter()
        .map(|answer| answer.replace("line 11: cluster.routes: ", ""))
        .collect::<Vec<_>>()
    };
    assert_eq!(with(r#"["a:1", "a:1"]"#), ["a:1 is listed twice: remove the duplicate"]);
    assert_eq!(with(r#"["10.0.0.1:4437", "a:1"]"#), [""; 0]);
    assert_eq!(
        with(r#"["a", "0.0.0.0:1", "b:0", ":1"]"#),
        [
            r#""a" has no port: expected HOST:PORT, such as "10.0.0.2:4437""#,
            r#""0.0.0.0:1" is a wildcard address, which peers cannot connect to: expected HOST:PORT, such as "10.0.0.2:4437""#,
            r#""b:0" has an invalid port: expected HOST:PORT, such as "10.0.0.2:4437""#,
            r#"":1" has an invalid host: expected HOST:PORT, such as "10.0.0.2:4437""#,
        ]
    );
    assert_eq!(with(r#"["[fd00::2]:4437", "node-3.example:4437"]"#), [""; 0]);
}

#[test]
fn a_cluster_of_one_needs_itself_as_bootstrap_node() {
    let alone = |node_id| {
        let lines = "[cluster]\nname = \"prod\"\nbootstrap_node_id = 1";
        errors(check(&format!("version = 1\nserver.node_id = {node_id}\n{lines}")))
    };
    assert_eq!(alone(1), [""; 0]);
    assert_eq!(
        alone(2),
        ["cluster.routes: required except on the bootstrap node (node 1): list at least one other node"]
    );
}

#[test]
fn contradicting_election_times_are_refused() {
    assert_eq!(
        errors_of("[raft]\nelection_min = \"900ms\"\nelection_max = \"900ms\""),
        [
            "line 3: raft.election_min: 900ms is too short: must be at least twice raft.heartbeat (500ms), to tolerate a lost heartbeat",
            "line 4: raft.election_max: 900ms is too short: must be greater than raft.election_min (900ms), to avoid repeated split votes",
            "raft.lease: 500ms is too long: must be at most half of raft.election_min (900ms), to prevent stale reads",
        ]
    );
}

#[test]
fn contradicting_sizes_are_refused() {
    assert_eq!(
        errors_of("[http]\nmax_body = \"512MiB\"\n[raft]\nkeep_entries = 60000"),
        [
            "http.max_inflight: must be at least twice http.max_body (512MiB), because parsing a JSON body needs twice its size",
            "journal.segment: 64MiB is too small: must be at least http.max_body (512MiB) plus 64KiB",
            "journal.queue: 64MiB is too small: must be at least http.max_body (512MiB) plus 64KiB",
            "line 5: raft.keep_entries: 60000 is too large: must not exceed raft.snapshot_entries (50000)",
        ]
    );
}

/// The journal would fail on a larger record, and silently reduce a larger segment.
#[test]
fn the_largest_body_and_the_largest_segment_fit_the_journal() {
    let config = check(
        "version = 1\n[http]\nmax_body = \"512MiB\"\nmax_inflight = \"1GiB\"\n[journal]\nsegment = \"1GiB\"\n\
         queue = \"1GiB\"",
    );
    let config = config.expect("the largest there are");
    assert!(config.http.max_body + (1 << 20) < storage::journal::MAX_PAYLOAD);
    assert!(config.journal.segment <= storage::journal::SEGMENT_BYTES_MAX);
    assert_eq!(
        errors_of(
            "[http]\nmax_body = \"513MiB\"\nmax_inflight = \"2GiB\"\n[journal]\nsegment = \"1025MiB\"\nqueue = \"1GiB\""
        ),
        [
            "line 3: http.max_body: 513MiB is out of range: must be between 1KiB and 512MiB",
            "line 6: journal.segment: 1025MiB is out of range: must be between 64KiB and 1GiB",
        ]
    );
}

#[test]
fn a_lease_is_at_most_half_of_the_election_timeout() {
    let half = check("version = 1\n[raft]\nelection_min = \"1s\"\nlease = \"500ms\"").expect("a valid configuration");
    assert_eq!(half.raft, Raft::default());
    assert_eq!(
        errors_of("[raft]\nlease = \"501ms\""),
        [
            "line 3: raft.lease: 501ms is too long: must be at most half of raft.election_min (1s), to prevent stale reads"
        ]
    );
}

#[test]
fn cold_data_of_a_node_on_its_own_goes_to_a_local_folder_by_default() {
    let backend = |text: &str| {
        check(&format!("version = 1\n{text}"))
            .expect("no problems")
            .cold
            .backend
    };
    assert_eq!(backend(""), ColdBackend::Local);
    assert_eq!(backend("[cold]\nbackend = \"none\""), ColdBackend::None);
    let unsaid = CLUSTER.replace("backend = \"none\"", "").replace("version = 1\n", "");
    assert!(unsaid != CLUSTER);
    assert_eq!(
        backend(&unsaid),
        ColdBackend::None,
        "other nodes could not read a local folder"
    );
}

#[test]
fn a_cold_backend_needs_what_it_uses() {
    assert_eq!(errors_of("[cold]\nbackend = \"local\""), [""; 0]);
    assert_eq!(
        errors(check(&CLUSTER.replace("backend = \"none\"", "backend = \"local\""))),
        [
            "line 17: cold.backend: \"local\" is not supported in a cluster, because peers cannot read it: use \"s3\" or \"none\""
        ]
    );
    assert_eq!(errors_of("[cold]\nbackend = \"s3\"\n[s3]\nbucket = \"b\""), [""; 0]);
    for (lines, key) in [
        ("", "s3.bucket"),
        ("bucket = \"b\"\naccess_key_id = \"a\"", "s3.secret_access_key"),
        ("bucket = \"b\"\nsecret_access_key = \"$A\"", "s3.access_key_id"),
        (
            "bucket = \"b\"\naccess_key_id = \"a\"\nsecret_access_key = \"open\"",
            "$NAME",
        ),
        ("bucket = \"b\"\nencryption = \"kms\"", "s3.kms_key"),
        ("bucket = \"b\"\nkms_key = \"k\"", "s3.kms_key"),
    ] {
        let errors = errors_of(&format!("[cold]\nbackend = \"s3\"\n[s3]\n{lines}"));
        assert!(errors.len() == 1 && errors[0].contains(key), "{lines}: {errors:?}");
    }
    assert!(errors_of("[cold]\nhot_group = \"9GiB\"")[0].contains("cold.hot_max"));
}

#[test]
fn all_errors_are_reported_at_once() {
    let env = [("HOLDFAST_HTTP_CACHE".to_owned(), "no".to_owned())];
    let flags = flags(&[("--listen", "localhost")]);
    let answers = errors(Config::check(
        "version = 1\n[server]\nnode_id = 0\nlistn = 1",
        env,
        &flags,
    ));
    assert_eq!(
        answers,
        [
            "line 4: server.listn: unknown setting: did you mean server.listen?",
            "HOLDFAST_HTTP_CACHE: http.cache: expected one of \"public\", \"private\"",
            "line 3: server.node_id: 0 is out of range: must be between 1 and 4294967295",
            "--listen: server.listen: invalid listen address \"localhost\": expected IP:PORT, such as \"0.0.0.0:4437\"",
        ]
    );
}

#[test]
fn a_second_listener_needs_another_address() {
    let config = check("version = 1\nserver.second_listen = \"127.0.0.1:4438\"").expect("a valid configuration");
    assert_eq!(config.server.second_listen.as_deref(), Some("127.0.0.1:4438"));
    for second in ["localhost", "127.0.0.1:4437"] {
        assert_eq!(
            errors_of(&format!("server.second_listen = {second:?}")).len(),
            1,
            "{second}"
        );
    }
}

#[test]
fn webhook_networks_and_the_public_url_are_validated() {
    let file = "version = 1\nsubscriptions.public_url = \"https://example.org/streams/\"";
    let variable = ("HOLDFAST_SUBSCRIPTIONS_WEBHOOK_NETWORKS", "10.1.0.0/16, ::1/128");
    let subscriptions = check_env(file, &[variable])
        .expect("a valid configuration")
        .subscriptions;
    assert_eq!(subscriptions.base_url(), Some("https://example.org/streams"));
    assert!(subscriptions.address_policy().check_url("https://10.1.0.1/").is_ok());
    assert!(subscriptions.address_policy().check_url("https://10.2.0.1/").is_err());
    assert_eq!(
        errors_of("subscriptions.webhook_networks = [\"10.1.0.0/8\"]"),
        [
            "line 2: subscriptions.webhook_networks: invalid network \"10.1.0.0/8\": the address has bits set beyond the prefix length"
        ]
    );
    for url in ["example.org", "https://example.org/?a", "https://user@example.org"] {
        assert_eq!(
            errors_of(&format!("subscriptions.public_url = {url:?}")).len(),
            1,
            "{url}"
        );
    }
}

#[test]
fn a_printed_configuration_reads_back_as_the_same() {
    for text in ["", CLUSTER] {
        let mut config = check(text).expect("a valid configuration");
        config.server.data_dir = "a \"quoted\" \\ folder".to_owned();
        config.raft.lease = std::time::Duration::from_millis(250);
        let printed = config.to_toml();
        assert_eq!(check(&printed), Ok(config), "{printed}");
        assert_eq!(printed.lines().next(), Some("version = 1"));
    }
}

#[test]
fn a_required_setting_that_cannot_be_read_is_not_also_reported_as_missing() {
    let problems = check("version = 1\n[cluster]\nname = []\nbootstrap_node_id = []\n").unwrap_err();
    for key in ["cluster.name", "cluster.bootstrap_node_id"] {
        let count = problems.iter().filter(|problem| problem.key == key).count();
        assert_eq!(count, 1, "{key}: {problems:?}");
    }
}
