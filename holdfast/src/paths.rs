//! The files that a configuration names. One configuration file means the same files in every working directory.
#![expect(clippy::disallowed_methods, reason = "asked before there is a disk")]

use std::path::{self, Path};

use node::{
    cluster::IDENTITY,
    config::{Checked, Config, SECRET_FILE_PREFIX},
};

use crate::Failure;

/// A path that begins with this is relative to the configuration file, also in a variable or a flag.
const CONFIG_DIR: &str = "{config_dir}";

const DATA_DIR: &str = "server.data_dir";

/// Makes the paths of the configuration `file`, and the default data directory, relative to that file.
///
/// # Errors
/// If a path is probably not the one that was meant.
pub(crate) fn resolve(checked: &mut Checked, file: Option<&Path>) -> Result<(), Failure> {
    for (key, prefix, text) in settings(&mut checked.config) {
        // Other values name a variable or a URL.
        let path = text
            .strip_prefix(prefix)
            .filter(|path| !path.starts_with('$') && !path.contains("://"));
        let Some(path) = path else { continue };
        let failure = |message: String| Failure::refused(format!("{key}: {path:?} {message}"));
        let directory = || {
            let directory = file.and_then(|file| Some(path::absolute(file).ok()?.parent()?.to_str()?.to_owned()));
            directory.ok_or_else(|| failure("requires --config with a path in UTF-8".to_owned()))
        };
        let resolved = match path.strip_prefix(CONFIG_DIR) {
            Some(rest) => directory()? + rest,
            None if Path::new(path).is_relative()
                && !checked.overridden.contains(&key)
                && file.is_some_and(is_in_other_directory) =>
            {
                let beside = format!("{}/{}", directory()?, path.trim_start_matches("./"));
                if is_in_use(key, path) && !is_in_use(key, &beside) {
                    return Err(failure(format!(
                        "is relative to the configuration file, and so means {beside}, but it exists only in the working \
                         directory: write the absolute path of the one that you mean"
                    )));
                }
                beside
            }
            None => path.to_owned(),
        };
        if key == DATA_DIR && has_stray_characters(path) && !is_in_use(key, &resolved) {
            return Err(failure(
                "would be a new directory with exactly this name: remove the quotes and spaces around it, and write ~ as an \
                 absolute path"
                    .to_owned(),
            ));
        }
        *text = format!("{prefix}{resolved}");
    }
    // The loop has skipped it.
    match &checked.config.server.data_dir {
        path if path.starts_with('$') && !is_in_use(DATA_DIR, path) => Err(Failure::refused(format!(
            "{DATA_DIR}: {path:?} is not expanded: write the path, or set HOLDFAST_SERVER_DATA_DIR"
        ))),
        _ => Ok(()),
    }
}

/// The settings that may name a file, each with what precedes the path.
fn settings(config: &mut Config) -> Vec<(&'static str, &'static str, &mut String)> {
    let Config {
        server,
        cluster,
        tls,
        access,
        s3,
        ..
    } = config;
    let mut files = vec![
        ("tls.certificate", &mut tls.certificate),
        ("tls.key", &mut tls.key),
        ("tls.client_ca", &mut tls.client_ca),
        ("access.rules", &mut access.rules),
        ("access.jwt_keys", &mut access.jwt_keys),
        ("s3.ca_file", &mut s3.ca_file),
    ];
    let mut secrets = vec![
        ("access.jwt_secret", &mut access.jwt_secret),
        ("access.jwt_previous_secret", &mut access.jwt_previous_secret),
        ("s3.access_key_id", &mut s3.access_key_id),
        ("s3.secret_access_key", &mut s3.secret_access_key),
        ("s3.session_token", &mut s3.session_token),
    ];
    if let Some(cluster) = cluster {
        files.push(("cluster.ca", &mut cluster.ca));
        secrets.push(("cluster.secret", &mut cluster.secret));
        secrets.push(("cluster.previous_secret", &mut cluster.previous_secret));
    }
    let mut settings = vec![(DATA_DIR, "", &mut server.data_dir)];
    for (prefix, optional) in [("", files), (SECRET_FILE_PREFIX, secrets)] {
        settings.extend((optional.into_iter()).filter_map(|(key, text)| Some((key, prefix, text.as_mut()?))));
    }
    settings
}

/// Standard input and the pipes of a shell are in no directory.
fn is_in_other_directory(file: &Path) -> bool {
    let is_descriptor =
        !file.is_file() || file.starts_with("/proc") || file.starts_with("/dev/fd") || file == Path::new("/dev/stdin");
    !is_descriptor
        && file
            .parent()
            .is_some_and(|parent| !parent.as_os_str().is_empty() && parent != Path::new("."))
}

/// A data directory counts only if a node has used it.
fn is_in_use(key: &str, path: &str) -> bool {
    match key {
        DATA_DIR => ["journal", IDENTITY]
            .iter()
            .any(|part| Path::new(path).join(part).exists()),
        _ => Path::new(path).exists(),
    }
}

/// What only a shell would have removed or expanded. A file of variables keeps it, with its carriage returns.
fn has_stray_characters(path: &str) -> bool {
    let is_stray = |c: char| c.is_whitespace() || "\"'\u{feff}\u{200b}".contains(c);
    path.starts_with('~') || path.trim_matches(is_stray) != path
}
