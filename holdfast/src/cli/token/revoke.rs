//! The arguments of `holdfast token revoke`, and the revocation in a cluster.

use std::path::PathBuf;

use clap::Args;
use http::Request;
use node::admin_api::{RevokeToken, TokenRevoked};
use serde_json::{Value, json};

use crate::cli::{
    IoStreams, ServerArgs, Variables,
    client::{Server, parse},
    confirm::{DryRunArgs, preview},
    failure::Failure,
    retry, target,
};

#[derive(Args)]
pub(crate) struct RevokeArgs {
    /// Token name. Without --file, also the token's sha256 from a rule file.
    pub(super) name: String,
    /// Rule file (access.rules) to change. No request is sent.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["url", "json"])]
    pub(crate) file: Option<PathBuf>,
    /// Do not warn when removing the last token of the file that has the permission operate.
    #[arg(long, requires = "file")]
    pub(super) force: bool,
    #[command(flatten)]
    pub(super) plan: DryRunArgs,
    #[command(flatten)]
    server: ServerArgs,
}

impl RevokeArgs {
    /// Revokes the token in the cluster, and returns the exit code.
    pub(crate) async fn run(self, variables: Variables, io: IoStreams) -> u8 {
        let execute = async |server: Server, io: &mut IoStreams| {
            if !self.plan.dry_run {
                return revoke(&server, &self.name, io).await;
            }
            // No route lists the tokens, so the name cannot be checked.
            let action = format!(
                "permanently revoke token {:?} at {}, if it exists and is not the last with the permission operate",
                self.name, server.url
            );
            preview(&server, action, None, io).await
        };
        self.server.run(variables, io, execute).await
    }
}

async fn revoke(server: &Server, name: &str, io: &mut IoStreams) -> Result<(), Failure> {
    let url = target::stream(&server.url, "/cluster/revoke-token")?;
    let body = json!(RevokeToken { name: name.to_owned() }).to_string();
    let response = retry::call_with_body(server, || Request::post(&url), body.into(), io).await?;
    if server.json {
        return io.print(parse::<Value>(response.body())?);
    }
    let revoked: TokenRevoked = parse(response.body())?;
    for node in revoked.pending {
        io.warn(format_args!(
            "node {node} has not confirmed the revocation; it applies it when it reaches the cluster"
        ));
    }
    io.print(format_args!("revoked token {name:?} in the cluster"))
}
