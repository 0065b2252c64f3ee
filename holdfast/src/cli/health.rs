//! `holdfast health`: asks a node whether it can serve clients, for supervisors and containers.

use clap::Args;
use http::Request;

use super::{IoStreams, ServerArgs, Variables, client::Server, failure::Failure, target};

const URL_HELP: &str = "Server URL, or HOST:PORT. Default: HOLDFAST_URL, the address in HOLDFAST_SERVER_LISTEN, or http://127.0.0.1:4437. No token is sent";
const CA_HELP: &str = "PEM file of CA certificates. This command does not verify the server's certificate";

/// Arguments of `holdfast health`.
#[derive(Args, Debug)]
#[command(mut_arg("url", |arg| arg.help(URL_HELP)), mut_arg("ca", |arg| arg.help(CA_HELP)))]
#[command(mut_arg("token_file", |arg| arg.hide(true)))]
pub(crate) struct HealthArgs {
    #[command(flatten)]
    server: ServerArgs,
}

impl HealthArgs {
    /// Runs the command and returns the exit code: 0 if the node can serve clients.
    pub(crate) async fn run(mut self, variables: Variables, io: IoStreams) -> u8 {
        self.server.token_file = None;
        let variables = Variables {
            token: None,
            ..variables
        };
        self.server.run(variables, io, check).await
    }
}

async fn check(mut server: Server, io: &mut IoStreams) -> Result<(), Failure> {
    // The request has no token, so a container can probe its own node whatever name the certificate has.
    server.trust_all();
    let probe = async |url: &str| {
        let request = Request::get(target::stream(url, "/readyz/serving")?);
        server.call(request, "").await
    };
    let response = match (probe(&server.url).await, server.url.strip_prefix("http://")) {
        // A node with TLS responds to plain HTTP with 400. So one HEALTHCHECK fits every configuration.
        (Err(failure), Some(rest)) if failure.status() == Some(400) => probe(&format!("https://{rest}")).await?,
        (response, _) => response?,
    };
    if server.json {
        return io.print(String::from_utf8_lossy(response.body()).trim_end());
    }
    io.print("ready")
}
