//! `holdfast stream append` stores its input unchanged, or says what it changed or rejected.

use super::with_server;

#[test]
fn the_output_of_read_is_copied_by_append_with_lines() {
    with_server(async |server| {
        for (name, create, append) in [
            ("plain", "-t json", ""),
            ("ld", "-t application/ld+json --mode json", "-t application/ld+json"),
        ] {
            for end in ["from", "to"] {
                server.succeed(&format!("create {name}/{end} {create}"), b"").await;
            }
            server
                .succeed(&format!("append {name}/from"), b"[1,[1,2],[],[[3]],{}]")
                .await;
            let source = server.succeed(&format!("read {name}/from"), b"").await;
            let line = format!("append {name}/to --lines {append}");
            let said = server.expect(&line, &source, 0, "line 2 is an array").await;
            assert_eq!(said.matches("--split-arrays").count(), 1, "{said}");
            assert_eq!(server.succeed(&format!("read {name}/to"), b"").await, source);
        }
    });
}

#[test]
fn an_array_that_is_split_is_reported_with_its_messages() {
    with_server(async |server| {
        server.succeed("create m -t json", b"").await;
        server
            .expect("append m --lines --split-arrays", b"[1,2]\n", 0, "1 line as 2 messages")
            .await;
        server.expect("append m", b"[3,4]", 0, "5 bytes as 2 messages").await;
        assert_eq!(server.succeed("read m", b"").await, b"1\n2\n3\n4\n");
    });
}

#[test]
fn lines_stay_apart_within_a_run_and_between_runs() {
    with_server(async |server| {
        for (kind, expected) in [
            ("text", "1\r\n\n23\n4\n"),
            ("bytes", "1\r\n\n23\n4\n"),
            ("json", "1\n23\n4\n"),
        ] {
            server.succeed(&format!("create {kind} -t {kind}"), b"").await;
            for input in ["1\r\n\n23", "4"] {
                server
                    .succeed(&format!("append {kind} --lines"), input.as_bytes())
                    .await;
            }
            assert_eq!(server.succeed(&format!("read {kind}"), b"").await, expected.as_bytes());
        }
    });
}

#[test]
fn utf16_is_rejected_unless_it_is_stored_as_bytes() {
    with_server(async |server| {
        let input: Vec<u8> = "\u{feff}1\r\n2\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
        for (kind, flags) in [
            ("text", ""),
            ("text", "--lines"),
            ("json", ""),
            ("json", "--lines"),
            ("bytes", "--lines"),
        ] {
            server.succeed(&format!("create {kind} -t {kind}"), b"").await;
            server
                .expect(&format!("append {kind} {flags}"), &input, 1, "iconv -f UTF-16 ")
                .await;
            assert_eq!(server.succeed(&format!("read {kind}"), b"").await, b"");
        }
        server.succeed("create wide -t text/plain;charset=UTF-16", b"").await;
        for stream in ["bytes", "wide"] {
            server.succeed(&format!("append {stream}"), &input).await;
            assert_eq!(server.succeed(&format!("read {stream}"), b"").await, input);
        }
    });
}

#[test]
fn an_error_names_the_line_and_what_was_stored() {
    with_server(async |server| {
        server.succeed("create m -t json", b"").await;
        let expected = "stored 2 lines, then: line 4 is not valid JSON at column 4";
        let said = server
            .expect("append m --lines", b"1\n\n2\n[3],[4]\n5\n", 1, expected)
            .await;
        assert!(!said.contains("--lines"), "{said}");
        assert_eq!(server.succeed("read m", b"").await, b"1\n2\n");
        server
            .expect("append m --lines --split-arrays", b"\n[]\n", 1, "line 2: ")
            .await;
    });
}
