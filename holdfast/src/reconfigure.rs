//! Reload of a running node. The files that settings name are polled. SIGHUP also reads the configuration, and compares every setting
//! with the running one: a changed path of such a file is applied, and any other change is reported as requiring a restart.

use std::{path::PathBuf, time::Duration};

use net::rt;
use node::config::Config;
use tokio::signal::unix::Signal;

use crate::{reload::Source, resources::Resources, settings::ConfigArgs};

/// How often the files are compared with the contents in use.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// The state of reloads.
pub(crate) struct Reloader {
    args: ConfigArgs,
    /// The configuration at startup.
    started_with: Config,
    /// Each source with the reason why its files are rejected at present.
    sources: Vec<(Source, Option<String>)>,
    /// Why the last SIGHUP was not applied in full.
    unapplied: Option<String>,
}

/// What a reload does with the settings that differ.
#[derive(Debug, Default, PartialEq, Eq)]
struct Plan {
    /// Settings of reloadable files, each with its path from now on.
    paths: Vec<(&'static str, PathBuf)>,
    restart_required: Vec<&'static str>,
}

/// Plans the reload of a node that has started with `running`, and reloads the files of the settings `reloadable`.
fn plan(running: &Config, next: &Config, reloadable: &[&'static str]) -> Plan {
    // Removing a file, or replacing it with a URL, changes more than a path.
    let path = |key: &&'static str| Some((*key, next.text(key).filter(|text| !text.contains("://"))?.into()));
    let paths: Vec<_> = reloadable.iter().filter_map(path).collect();
    let mut restart_required = running.differences(next);
    restart_required.retain(|key| paths.iter().all(|(applied, _)| applied != key));
    Plan {
        paths,
        restart_required,
    }
}

impl Reloader {
    pub(crate) fn new(args: ConfigArgs, started_with: Config, sources: Vec<Source>) -> Self {
        Self {
            args,
            started_with,
            sources: sources.into_iter().map(|source| (source, None)).collect(),
            unapplied: None,
        }
    }

    /// Reloads until it is dropped. `report` receives what is on disk but not in use.
    pub(crate) async fn run(mut self, mut hangup: Signal, report: impl Fn(Vec<String>)) {
        loop {
            if rt::timeout(POLL_INTERVAL, hangup.recv()).await.is_ok() {
                self.reload_configuration().await;
            }
            self.reload_files();
            let rejected = self.sources.iter().filter_map(|(source, error)| {
                Some(format!(
                    "the {} on disk are not in use: {}",
                    source.what,
                    error.as_ref()?
                ))
            });
            report(rejected.chain(self.unapplied.clone()).collect());
        }
    }

    async fn reload_configuration(&mut self) {
        if self.sources.is_empty() {
            tracing::warn!(
                event = "sighup_ignored",
                "SIGHUP: this node has no certificates or access rules to reload; the configuration is only checked"
            );
        } else {
            tracing::info!(
                event = "sighup",
                "SIGHUP: reloading the configuration and the files that it references"
            );
        }
        self.unapplied = None;
        for (_, error) in &mut self.sources {
            // So that it is logged again.
            *error = None;
        }
        let next = match self.args.reread() {
            Ok(next) => next,
            Err(failure) => return self.reject(&failure.message),
        };
        let files = self.sources.iter().flat_map(|(source, _)| &source.files);
        let reloadable: Vec<_> = files.map(|(key, _)| *key).collect();
        let plan = plan(&self.started_with, &next, &reloadable);
        if !plan.restart_required.is_empty() {
            let settings = plan.restart_required.join(", ");
            let mut message = format!("changed settings are not in effect until the node is restarted: {settings}");
            if next.access.has_rules() && !self.started_with.access.has_rules() {
                message += "; access control remains disabled until then";
            }
            tracing::warn!(event = "restart_required", settings, "{message}");
            self.unapplied = Some(message);
        }
        if let Err(failure) = Resources::load(&next).await {
            return self.reject(&failure.message);
        }
        let files = self.sources.iter_mut().flat_map(|(source, _)| &mut source.files);
        for (key, path) in files {
            if let Some((_, next)) = plan.paths.iter().find(|(planned, next)| planned == key && next != path) {
                tracing::info!(
                    event = "setting_changed",
                    setting = *key,
                    "{key} is now {}",
                    next.display()
                );
                path.clone_from(next);
            }
        }
    }

    fn reject(&mut self, error: &str) {
        let message = "the configuration is invalid: no setting was changed, and a restart would fail";
        tracing::error!(event = "reload_failed", error, "{message}");
        self.unapplied = Some(format!("{message}: {error}"));
    }

    fn reload_files(&mut self) {
        for (source, last_error) in &mut self.sources {
            let what = source.what;
            let reloaded = source.reload().map_err(|error| error.to_string());
            match &reloaded {
                Ok(true) => tracing::info!(event = "reloaded", "reloaded the {what}"),
                // Each error once, not at every poll.
                Err(error) if last_error.as_ref() != Some(error) => tracing::error!(
                    event = "reload_failed",
                    error,
                    "cannot reload the {what}; the previous ones remain in use"
                ),
                Ok(false) | Err(_) => {}
            }
            *last_error = reloaded.err();
        }
    }
}

#[cfg(test)]
mod tests {
    use node::config::Overrides;

    use super::*;

    #[test]
    fn every_changed_setting_is_applied_or_requires_a_restart() {
        let config = |text: &str| {
            let checked = "access.jwt_secret = '$S'\naccess.jwt_issuer = 'i'\naccess.jwt_audience = 'a'";
            Config::check(&format!("version = 1\n{checked}\n{text}"), [], &Overrides::default()).unwrap()
        };
        let keys = "access.jwt_keys = 'a'";
        let table: [(&str, Option<&str>, &[&str]); 6] = [
            (keys, Some("a"), &[]),
            ("access.jwt_keys = 'b'", Some("b"), &[]),
            ("access.jwt_keys = 'https://b'", None, &["access.jwt_keys"]),
            ("", None, &["access.jwt_keys"]),
            (
                "access.jwt_keys = 'b'\naccess.rules = 'c'",
                Some("b"),
                &["access.rules"],
            ),
            (
                "access.jwt_keys = 'a'\nhttp.max_body = '1MiB'\nlog.filter = 'debug'",
                Some("a"),
                &["http.max_body", "log.filter"],
            ),
        ];
        for (next, path, restart_required) in table {
            let expected = Plan {
                paths: Vec::from_iter(path.map(|path| ("access.jwt_keys", path.into()))),
                restart_required: restart_required.to_vec(),
            };
            assert_eq!(
                plan(&config(keys), &config(next), &["access.jwt_keys"]),
                expected,
                "{next}"
            );
        }
    }
}
