//! Access rules of a node: from the file with tokens and limits, and the keys for JSON Web Tokens.

mod jwks;

use std::sync::Arc;

use http::Uri;
use net::rt;
use node::{
    access::{Access, Rules, Secret},
    config,
};

use crate::{
    Failure,
    http_client::{self, Client, Proxies},
    reload::Source,
    settings,
    text_file::decode,
};

/// Loads and validates the rules and keys, and adds their files to `sources`. Does not use the network.
pub(crate) fn load(config: &config::Access, sources: &mut Vec<Source>) -> Result<Arc<Access>, Failure> {
    let secret = |key: &str, text: Option<&str>| -> Result<Option<String>, Failure> {
        let Some(text) = text else { return Ok(None) };
        let secret = settings::resolved(key, text)?;
        Secret::new(&secret).map_err(|error| Failure::refused(format!("{key}: {error}")))?;
        Ok(Some(secret))
    };
    let resolved = config::Access {
        jwt_secret: secret("access.jwt_secret", config.jwt_secret.as_deref())?,
        jwt_previous_secret: secret("access.jwt_previous_secret", config.jwt_previous_secret.as_deref())?,
        ..config.clone()
    };
    let access = Arc::new(Access::from_config(&resolved).map_err(Failure::refused)?);
    if let Some(path) = &config.rules {
        let access = access.clone();
        sources.push(Source::open(
            "access rules",
            vec![("access.rules", path.into())],
            move |files| {
                access.set_rules(Rules::parse(&decode(&files[0])?)?);
                Ok(())
            },
        )?);
    }
    match &config.jwt_keys {
        Some(_) if key_set_url(config).is_some() => {}
        Some(url) if url.contains("://") => {
            // Without the value, which may hold a password.
            return Err(Failure::refused(
                "access.jwt_keys is not a valid URL: use https://HOST/PATH, or the path of a file",
            ));
        }
        Some(path) => {
            let access = access.clone();
            sources.push(Source::open(
                "JWT keys",
                vec![("access.jwt_keys", path.into())],
                move |files| Ok(access.set_keys(&decode(&files[0])?)?),
            )?);
        }
        None => {}
    }
    Ok(access)
}

/// The rules for a command that needs only the names of tokens. They are empty if the file cannot be used here.
pub(crate) fn readable_rules(config: &config::Access) -> Rules {
    let read = |path: &String| Rules::parse(&crate::text_file::read(path.as_ref()).ok()?).ok();
    config.rules.as_ref().and_then(read).unwrap_or_default()
}

/// Starts to fetch the key set, if `access.jwt_keys` is a URL.
pub(crate) fn start(config: &config::Access, access: &Arc<Access>) {
    if let Some(url) = key_set_url(config) {
        let client = Client::new(Proxies::from_variables(settings::variable));
        drop(rt::spawn("keys", jwks::keep_current(client, url, access.clone())));
    }
}

fn key_set_url(config: &config::Access) -> Option<Uri> {
    http_client::parse_url(config.jwt_keys.as_ref()?)
}
