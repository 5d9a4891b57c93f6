//! Who is asking, and what they may do. `credentials` stores tokens, `scopes` ties them to guests, and `throttle`
//! counts failed sign-ins.

mod credentials;
mod scopes;
mod throttle;

use std::fmt;
use std::str::FromStr;

use hearth_client::key_guard::Authority;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::error::{ApiError, ApiResult};

pub use credentials::{Credentials, NewToken, TokenInfo};
pub use throttle::LoginThrottle;

/// What a token may do. Each role includes those before it.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "snake_case")]
pub enum Role {
    /// Reads the status, events, load and boards' logs.
    Viewer,
    /// Also runs guests and boards, and uses consoles.
    Operator,
    /// Also upgrades, changes the key, re-forms the cluster, applies its configuration, and reaches any volume.
    Admin,
}

impl Role {
    /// The role's name in JSON and on the command line.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Viewer => "viewer",
            Self::Operator => "operator",
            Self::Admin => "admin",
        }
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

impl FromStr for Role {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut roles = [Self::Viewer, Self::Operator, Self::Admin].into_iter();
        let found = roles.find(|it| it.as_str() == text);
        found.ok_or_else(|| "the roles are viewer, operator and admin".into())
    }
}

/// The holder of a valid token.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct Principal {
    /// Identifies the token for good, so that a new one of the same name inherits no tasks or images.
    #[serde(skip)]
    pub id: String,
    /// The token's name, which the log shows.
    pub name: String,
    /// What it may do.
    pub role: Role,
    /// The present names of the guests that it is limited to; empty if it has no such limit.
    pub guests: Vec<String>,
}

impl Principal {
    /// An admin that has no token, and that `name` identifies.
    pub fn built_in(name: &str) -> Self {
        Self {
            id: name.into(),
            name: name.into(),
            role: Role::Admin,
            guests: Vec::new(),
        }
    }

    pub fn is_admin(&self) -> bool {
        self.role == Role::Admin
    }

    /// What a client that acts for this token is restricted to.
    pub fn authority(&self) -> Authority {
        match self.role {
            Role::Viewer => Authority::Viewer,
            Role::Operator => Authority::Operator,
            Role::Admin => Authority::Admin,
        }
    }

    /// Whether the token is limited to some guests.
    pub fn is_scoped(&self) -> bool {
        !self.guests.is_empty()
    }

    pub fn has_guest(&self, guest: &str) -> bool {
        !self.is_scoped() || self.guests.iter().any(|it| it == guest)
    }

    /// The owner whose tasks and images it sees; `None` for an admin, who sees all.
    pub fn owner_filter(&self) -> Option<&str> {
        (!self.is_admin()).then_some(&self.id)
    }

    /// Refuses `what`, a noun phrase, unless the token has `role`.
    pub fn require(&self, role: Role, what: &str) -> ApiResult<()> {
        match self.role >= role {
            true => Ok(()),
            false => Err(ApiError::forbidden(format!(
                "{what} needs the role {role}, and token {} has the role {}",
                self.name, self.role
            ))),
        }
    }

    /// Drops the list of all guests from the error for an unknown guest or backup, if the token is limited to some.
    pub fn censor(&self, mut error: ApiError) -> ApiError {
        if let Some(trouble) = error.scoped_trouble.take().filter(|_| self.is_scoped()) {
            error.trouble = trouble.into();
        }
        error
    }

    /// The refusal of something that lies outside the token's guests.
    pub fn out_of_scope(&self) -> ApiError {
        ApiError::forbidden(format!(
            "token {} is limited to these guests: {}",
            self.name,
            self.guests.join(", ")
        ))
    }
}

/// Who may use a route. Every route must state it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// Anybody, without a token.
    Public,
    /// A token of this role that is not limited to guests.
    Cluster(Role),
    /// A token of this role that has the guest which the path names.
    Guest(Role),
    /// Any token of this role. The handler keeps it to its own guests, volumes, tasks or images.
    Own(Role),
}

impl Access {
    pub fn role(self) -> Option<Role> {
        match self {
            Self::Public => None,
            Self::Cluster(role) | Self::Guest(role) | Self::Own(role) => Some(role),
        }
    }

    /// `guest` is the one that the request's path names.
    pub fn check(self, who: &Principal, guest: Option<&str>) -> ApiResult<()> {
        who.require(self.role().unwrap_or(Role::Viewer), "this request")?;
        let is_in_scope = match self {
            Self::Public | Self::Own(_) => true,
            Self::Cluster(_) => !who.is_scoped(),
            Self::Guest(_) => who.has_guest(guest.unwrap_or_default()),
        };
        is_in_scope.then_some(()).ok_or_else(|| who.out_of_scope())
    }
}
