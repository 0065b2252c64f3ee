//! `holdfast token`: manages static tokens, and signs JSON Web Tokens for testing. This file does the I/O.

mod create;
mod list;
mod revoke;
mod sign;

use std::{
    fmt::Display,
    fs::File,
    io::{self, Read as _},
    os::unix::fs::FileExt as _,
    path::{Path, PathBuf},
};

use clap::{Args, Subcommand};
use net::clock::{Clock, SystemClock};
use node::access::{NewToken, RevokeError, Revoked, Rules, SECRET_BYTES, Secret, SigningKey, token_of, without_token};
use ring::rand::{SecureRandom as _, SystemRandom};
use tracing::Level;

use crate::{Failure, log::Notice, text_file, units::Expiry};
use create::CreateArgs;
use revoke::RevokeArgs;
use sign::SignArgs;

/// Arguments of `holdfast token`.
#[derive(Subcommand)]
pub(crate) enum TokenCommand {
    /// Generate a token, print it, and add its permissions to a rule file. The file stores only the token's hash.
    Create(CreateArgs),
    /// List the tokens in a rule file.
    List(ListArgs),
    /// Revoke a token in the whole cluster, permanently. With --file, only remove it from that rule file.
    Revoke(RevokeArgs),
    /// Sign a JSON Web Token for testing, and print it.
    Sign(SignArgs),
}

#[derive(Args)]
pub(crate) struct ListArgs {
    /// Rule file (access.rules).
    #[arg(long, value_name = "FILE")]
    file: PathBuf,
    /// Print one JSON object per token.
    #[arg(long)]
    json: bool,
}

impl TokenCommand {
    /// Runs a command that sends no request, and returns its output.
    pub(crate) fn run(self) -> Result<String, Failure> {
        match self {
            Self::Create(args) => create(&args),
            Self::List(args) => list(&args),
            Self::Revoke(args) => revoke(&args),
            Self::Sign(args) => sign(&args),
        }
    }
}

fn create(args: &CreateArgs) -> Result<String, Failure> {
    let (on, warnings) = args.scopes().map_err(Failure::refused)?;
    let mut secret = [0; SECRET_BYTES];
    let filled = SystemRandom::new().fill(&mut secret);
    filled.map_err(|_| Failure::failed("cannot generate a token: the system's random number generator failed"))?;
    let token = token_of(secret);
    let entry = NewToken {
        name: &args.name,
        token: &token,
        rights: &args.rights,
        on: &on,
        expires_ms: args.expires.map(|expiry| expiry.ms(SystemClock.now_ms())),
    }
    .to_toml();
    // Checked alone first, so that an invalid command creates no file.
    Rules::parse(&entry).map_err(Failure::refused)?;
    edit(&args.file, true, |before| {
        if Rules::parse(before).is_ok_and(|rules| rules.digest_of(&args.name).is_some()) {
            return Err(RevokeError::NameTaken(args.name.clone()));
        }
        let separator = if before.is_empty() || before.ends_with('\n') {
            ""
        } else {
            "\n"
        };
        Ok(format!("{before}{separator}{entry}"))
    })?;
    warn(warnings.into_iter().chain(args.expires.and_then(past_expiry)));
    Ok(token)
}

fn list(args: &ListArgs) -> Result<String, Failure> {
    let rules = Rules::parse(&read(&args.file)?).map_err(|error| cannot(&args.file, "used", error))?;
    let now_ms = SystemClock.now_ms();
    Ok(if args.json {
        list::json(&rules, now_ms)
    } else {
        list::table(&rules, now_ms)
    })
}

fn revoke(args: &RevokeArgs) -> Result<String, Failure> {
    let file = args.file.as_ref().ok_or_else(|| Failure::refused("pass --file"))?;
    if args.plan.dry_run {
        let after = without_token(&read(file)?, &args.name).map_err(|error| cannot(file, "changed", error))?;
        Rules::parse(&after).map_err(|error| cannot(file, "changed", error))?;
        return Ok(format!("would remove token {:?} from {}", args.name, file.display()));
    }
    let mut warnings = Vec::new();
    edit(file, false, |before| {
        if !args.force
            && let Ok(rules) = Rules::parse(before)
            && let Some(token) = rules.digest_of(&args.name)
            && rules.is_last_admin(token, &Revoked::new(), SystemClock.now_ms())
        {
            // No error: this is how the token is replaced, and whoever can edit the file can add another.
            warnings.push(format!(
                "{:?} was the last token with the permission operate; add one with `holdfast token create`",
                args.name
            ));
        }
        without_token(before, &args.name)
    })?;
    warn(warnings);
    Ok(format!(
        "revoked token {:?} in {}; deploy the updated file to every node",
        args.name,
        file.display()
    ))
}

fn sign(args: &SignArgs) -> Result<String, Failure> {
    let key = match (&args.secret_file, &args.key) {
        (Some(path), _) => {
            let text = text_file::read_secret(path).map_err(|error| cannot(path, "read", error))?;
            let secret = Secret::new(&text).map_err(|error| cannot(path, "used", error))?;
            SigningKey::from_secret(&secret)
        }
        (None, Some(path)) => SigningKey::from_pem(&read(path)?).map_err(|error| cannot(path, "used", error))?,
        (None, None) => return Err(Failure::refused("pass --secret-file or --key")),
    };
    let claims = args.claims(SystemClock.now_ms() / 1000);
    warn(args.warnings().into_iter().chain(past_expiry(args.expires)));
    key.sign(args.key_id.as_deref(), &claims).map_err(Failure::failed)
}

/// The warning for a token that is never valid.
fn past_expiry(expiry: Expiry) -> Option<String> {
    matches!(expiry, Expiry::At(ms) if ms <= SystemClock.now_ms())
        .then(|| "--expires is in the past, so the token has already expired".to_owned())
}

fn warn(warnings: impl IntoIterator<Item = String>) {
    for warning in warnings {
        Notice::new(Level::WARN, "token_warning", format!("warning: {warning}")).print();
    }
}

fn cannot(path: &Path, what: &str, error: impl Display) -> Failure {
    Failure::refused(format!("{} cannot be {what}: {error}", path.display()))
}

fn read(path: &Path) -> Result<String, Failure> {
    text_file::read(path).map_err(|error| cannot(path, "read", error))
}

/// Changes a rule file under a lock, if the result is valid.
///
/// The file is changed in place. Replacing it would lose its owner, and a container that mounts it would keep the old content.
#[expect(clippy::disallowed_methods, reason = "a file that the command line names")]
fn edit(path: &Path, create: bool, change: impl FnOnce(&str) -> Result<String, RevokeError>) -> Result<(), Failure> {
    let opened = File::options()
        .read(true)
        .write(true)
        .create(create)
        .truncate(false)
        .open(path);
    let mut file = opened.map_err(|error| cannot(path, "opened", error))?;
    match file.lock() {
        Err(error) if error.kind() != io::ErrorKind::Unsupported => return Err(cannot(path, "locked", error)),
        _ => {}
    }
    let mut bytes = Vec::new();
    let before = file.read_to_end(&mut bytes).and_then(|_| text_file::decode(&bytes));
    let mut before = before.map_err(|error| cannot(path, "read", error))?;
    // With its byte order mark, the beginning of a UTF-8 file need not be rewritten. UTF-16 becomes UTF-8.
    if bytes.starts_with("\u{feff}".as_bytes()) {
        before.insert(0, '\u{feff}');
    }
    let after = change(&before).map_err(|error| cannot(path, "changed", error))?;
    Rules::parse(&after).map_err(|error| cannot(path, "changed", error))?;
    overwrite(&file, &bytes, after.as_bytes()).map_err(|error| cannot(path, "written", error))
}

/// Writes the changed part at once. Shorter content is padded with blank lines first, so that the file is also valid before it is truncated.
fn overwrite(file: &File, before: &[u8], after: &[u8]) -> io::Result<()> {
    let unchanged = before.iter().zip(after).take_while(|(old, new)| old == new).count();
    let mut padded = after.to_vec();
    padded.resize(before.len().max(after.len()), b'\n');
    file.write_all_at(&padded[unchanged..], unchanged as u64)?;
    file.set_len(after.len() as u64)?;
    file.sync_all()
}

#[cfg(test)]
mod tests;
