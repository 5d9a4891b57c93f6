//! `hearth token`.

use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use hearth_client::Result;
use hearth_common::report::EXIT_CODES;
use hearth_common::units::Unit;
use hearth_server::{Credentials, NewToken, Role, TokenInfo};
use serde::Serialize;

use super::Output;
use super::serve::StateOption;
use crate::render::time::LocalTime;
use crate::render::{Render, row, table};

const ROLES: &str = "\
A viewer reads the status, events, load and boards' logs. An operator also runs guests and boards, and uses consoles. \
An admin also upgrades, applies the configuration, changes the key, re-forms the cluster, and reaches trunks and \
volumes that no guest has.

Only the token is printed on standard output, and only this once: the server keeps its hash.";

/// Create, list and revoke the tokens of `hearth serve`.
///
/// Changes take effect at once.
#[derive(clap::Args)]
pub struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(clap::Subcommand)]
enum Command {
    /// Create a token, and print it.
    #[command(after_long_help = format!("{ROLES}\n\n{EXIT_CODES}"))]
    Create {
        /// The name under which its changes are logged.
        name: String,
        /// What it may do.
        #[arg(long, value_name = "viewer|operator|admin")]
        role: Role,
        /// Limit it to this guest, whatever that is called later; may be given several times.
        #[arg(long = "guest", value_name = "GUEST")]
        guests: Vec<String>,
        /// For how long it is valid, such as 90d or 12h; by default for ever.
        #[arg(long, value_name = "TIME", value_parser = lifetime)]
        expires: Option<Duration>,
        #[command(flatten)]
        server: WhichServer,
    },
    /// List the tokens, without their secrets.
    List {
        #[command(flatten)]
        server: WhichServer,
    },
    /// Delete a token and those that were created with it, and end their sessions, streams and consoles.
    Revoke {
        /// The token's name; `local` ends the sessions that links of `hearth web` have begun.
        name: String,
        #[command(flatten)]
        server: WhichServer,
    },
}

#[derive(clap::Args)]
struct WhichServer {
    /// The cluster's configuration.
    #[arg(
        long,
        value_name = "FILE",
        env = "HEARTH_CLUSTER",
        default_value = "cluster.toml"
    )]
    cluster: PathBuf,
    #[command(flatten)]
    state: StateOption,
}

impl WhichServer {
    fn credentials(&self) -> Result<Credentials> {
        Credentials::open(&self.state.open(&self.cluster)?)
    }
}

/// A bare number is refused, since 90 would mean seconds to the tool and days to its user.
fn lifetime(text: &str) -> Result<Duration, String> {
    match Unit::SECONDS.parse_option(text) {
        Ok(seconds @ 1..) if text.ends_with(char::is_alphabetic) => {
            Ok(Duration::from_secs(seconds))
        }
        _ => Err("give a time with its unit, such as 90d or 12h".into()),
    }
}

#[derive(Serialize)]
struct Created {
    name: String,
    token: String,
}

impl Render for Created {
    fn render(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.token)
    }
}

#[derive(Serialize)]
struct TokenList {
    tokens: Vec<TokenInfo>,
}

impl Render for TokenList {
    fn render(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.tokens.is_empty() {
            return f.write_str("there are no tokens: `hearth token create` makes one");
        }
        let local = LocalTime::now();
        let time = |unix_ms: i64| local.show(unix_ms.try_into().unwrap_or(0));
        let mut rows = table::headed("token | role | guests | created | expires");
        for token in &self.tokens {
            let guests = match token.guests.is_empty() {
                true => "all".into(),
                false => token.guests.join(","),
            };
            let expires = match token.expires_unix_ms {
                Some(at) if token.expired => format!("expired {}", time(at)),
                Some(at) => time(at),
                None => "never".into(),
            };
            let created = time(token.created_unix_ms);
            rows.push(row![token.name, token.role, guests, created, expires]);
        }
        table::write(f, &rows)
    }
}

pub fn run(arguments: &Arguments) -> Result<Output> {
    match &arguments.command {
        Command::Create {
            name,
            role,
            guests,
            expires,
            server,
        } => {
            let name = name.clone();
            let token = server.credentials()?.create(&NewToken {
                name: name.clone(),
                role: *role,
                guests: guests.clone(),
                lifetime: *expires,
            })?;
            Ok(Output::of(&Created { name, token }))
        }
        Command::List { server } => Ok(Output::of(&TokenList {
            tokens: server.credentials()?.list()?,
        })),
        Command::Revoke { name, server } => {
            let revoked = server.credentials()?.revoke(name)?;
            Ok(Output::message(format!("revoked {}", revoked.join(", "))))
        }
    }
}
