//! Pipes, `--salvage` and `--dry-run` of `export` and `import`. The formats are tested in `node-transfer`.

use super::with_server;

#[test]
fn an_archive_is_piped_and_a_damaged_one_is_imported_only_on_request() {
    with_server(async |server| {
        for (name, data) in [("chat/a", b"intact"), ("chat/b", b"broken")] {
            server.succeed(&format!("create {name}"), b"").await;
            server.succeed(&format!("append {name}"), data).await;
        }
        assert_eq!(server.succeed("export - --dry-run", b"").await, b"");
        // The summary must not follow the archive.
        let mut archive = server.succeed("export /dev/stdout --json", b"").await;
        server
            .expect("import - chat/ --as whole/", &archive, 0, "copied 2 streams")
            .await;

        let at = archive.windows(6).position(|part| part == b"broken").unwrap();
        archive[at] ^= 1;
        server
            .expect("import - chat/ --as rest/", &archive, 1, "--salvage")
            .await;
        server.expect("info rest/a", b"", 1, "not_found").await;
        server
            .expect(
                "import - chat/ --as rest/ --salvage",
                &archive,
                1,
                "chat/b: the archive is corrupt",
            )
            .await;
        assert_eq!(server.succeed("ls rest", b"").await, b"rest/a\n");

        let repaired = server.run("import - --salvage --archive -", &archive).await;
        assert_eq!(repaired.code, 1);
        server
            .expect("import - chat/ --as again/", &repaired.out, 0, "copied 1 stream")
            .await;
    });
}

#[test]
fn an_export_warns_of_a_compression_that_it_lacks() {
    with_server(async |server| {
        let directory = tempfile::tempdir().unwrap();
        server.succeed("create chat/a", b"").await;
        for (name, warns) in [("a.tar.xz", true), ("a.zip", true), ("a.tar", false), ("a.tgz", false)] {
            let file = directory.path().join(name).display().to_string();
            let printed = server.expect(&format!("export {file}"), b"", 0, "copied 1").await;
            assert_eq!(printed.contains("is a plain tar file"), warns, "{printed}");
            server.expect(&format!("import {file}"), b"", 0, "1 unchanged").await;
        }
    });
}

#[test]
fn an_export_names_the_streams_that_it_drops() {
    with_server(async |server| {
        let directory = tempfile::tempdir().unwrap();
        let export = format!("export {}/all.tar.zst", directory.path().display());
        for line in ["create chat/a", "create chat/b", &export, "rm chat/b"] {
            server.succeed(line, b"").await;
        }
        for (flags, code, message) in [
            ("--mirror --dry-run", 0, "would drop data of 1 stream"),
            ("", 1, "add --mirror"),
            ("--mirror", 1, "add --yes"),
            ("--mirror --yes", 0, "about to drop data of 1 stream"),
        ] {
            let printed = server.expect(&format!("{export} {flags}"), b"", code, message).await;
            assert!(printed.contains("chat/b"), "{printed}");
        }
        server.expect(&export, b"", 0, "1 unchanged").await;
    });
}
