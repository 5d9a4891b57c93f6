//! Tokens, browsers' sessions and one-time links.
//!
//! Each is 256 random bits, of which only the SHA-256 is stored; with that much entropy a slow hash would add nothing.
//! Every request looks its secret up again, so `hearth token revoke` takes effect at once.
//!
//! The id of a token that another has created is its creator's, a slash, and a part of its own. So one statement
//! revokes a token with all its descendants.

use std::time::Duration;

use data_encoding::HEXLOWER;
use hearth_client::connection::parse_name;
use hearth_client::{ClusterView, Code, Result};
use rusqlite::{Row, params};
use schemars::JsonSchema;
use serde::Serialize;
use sha2::{Digest as _, Sha256};

use super::scopes::TokenGuest;
use super::{Principal, Role};
use crate::clock::now_ms;
use crate::database::{Database, json_column};
use crate::encoding::to_json;
use crate::limits::{LINK_LIFETIME, MAX_SESSIONS_PER_TOKEN, MAX_TOKENS, SESSION_LIFETIME};
use crate::state::StateFolder;

const SCHEMA: &str = "
CREATE TABLE credentials (
    hash BLOB PRIMARY KEY,
    kind TEXT NOT NULL,      -- token, session or link
    owner TEXT NOT NULL,     -- the id of the token that it is, or was made from
    name TEXT NOT NULL,
    role TEXT NOT NULL,      -- JSON
    guests TEXT NOT NULL,    -- JSON
    created INTEGER NOT NULL,
    expires INTEGER
);
CREATE UNIQUE INDEX token_names ON credentials (name) WHERE kind = 'token';
";

/// The condition for the rows that descend from the token whose name is the first parameter.
const DESCENDS: &str =
    "owner GLOB (SELECT owner || '/*' FROM credentials WHERE kind = 'token' AND name = ?1)";

/// Lets secret scanners and people recognise a token.
const PREFIX: &str = "hearth_";
/// The name and id of whoever signs in by a link. That takes access to the state folder, and so makes an admin.
const LOCAL_USER: &str = "local";
const MAX_NAME_BYTES: usize = 64;
const TOKEN: &str = "token";
const SESSION: &str = "session";
const LINK: &str = "link";

/// Asks for a token.
#[derive(Clone, Debug)]
pub struct NewToken {
    /// The name under which its changes are logged.
    pub name: String,
    /// What it may do.
    pub role: Role,
    /// The guests that it is limited to, by name; empty for the whole cluster.
    pub guests: Vec<String>,
    /// For how long it is valid; `None` for ever.
    pub lifetime: Option<Duration>,
}

/// A token, without its secret.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct TokenInfo {
    /// The name under which its changes are logged.
    pub name: String,
    /// What it may do.
    pub role: Role,
    /// The guests that it is limited to; empty for the whole cluster.
    pub guests: Vec<String>,
    /// When it was made, in milliseconds since 1970.
    pub created_unix_ms: i64,
    /// When it stops being valid, if ever.
    pub expires_unix_ms: Option<i64>,
    /// Whether that time has passed.
    pub expired: bool,
}

/// The tokens of one state folder. Several processes can use them at once.
pub struct Credentials(Database);

impl Credentials {
    /// Opens the folder's tokens.
    ///
    /// # Errors
    /// Their database cannot be opened.
    pub fn open(folder: &StateFolder) -> Result<Self> {
        Database::open(&folder.tokens_path(), SCHEMA).map(Self)
    }

    /// Makes a token, and returns its secret, which cannot be shown again.
    ///
    /// # Errors
    /// A name is invalid or taken, or an admin's token is to be limited to guests.
    pub fn create(&self, token: &NewToken) -> Result<String> {
        self.create_below("", token, None)
    }

    /// Makes a token that expires with its creator's at the latest, and is revoked with it. A link comes from somebody
    /// who could run `hearth token create`, so its session makes independent tokens.
    pub(crate) fn create_as(&self, creator: &Principal, token: &NewToken) -> Result<String> {
        if self.list()?.len() >= MAX_TOKENS {
            return Err(Code::NoSpace.error(format!(
                "there are {MAX_TOKENS} tokens already: revoke some first"
            )));
        }
        if creator.id == LOCAL_USER {
            return self.create(token);
        }
        let creators_expiry = || {
            let sql = "SELECT expires FROM credentials WHERE kind = ? AND owner = ?";
            let found = self
                .0
                .value::<Option<i64>>(sql, params![TOKEN, creator.id])?;
            found.ok_or_else(|| Code::Forbidden.error("your token was revoked"))
        };
        let secret = self.create_below(&format!("{}/", creator.id), token, creators_expiry()?)?;
        // A revocation just before the insertion has missed the new token.
        if let Err(error) = creators_expiry() {
            self.delete(&secret, TOKEN)?;
            return Err(error);
        }
        Ok(secret)
    }

    fn create_below(
        &self,
        id_prefix: &str,
        token: &NewToken,
        latest_expiry: Option<i64>,
    ) -> Result<String> {
        check(token)?;
        if self.list()?.iter().any(|it| it.name == token.name) {
            return Err(Code::AlreadyExists.error(format!(
                "there is a token {} already: choose another name, or revoke it first",
                token.name
            )));
        }
        let who = Principal {
            id: format!("{id_prefix}{}", HEXLOWER.encode(&random::<16>()?)),
            name: token.name.clone(),
            role: token.role,
            guests: token.guests.clone(),
        };
        let expiries = token.lifetime.map(after).into_iter().chain(latest_expiry);
        self.insert(TOKEN, &who, expiries.min())
    }

    /// All tokens by name, also the expired ones.
    ///
    /// # Errors
    /// The database cannot be read.
    pub fn list(&self) -> Result<Vec<TokenInfo>> {
        let sql = "SELECT name, role, guests, created, expires FROM credentials WHERE kind = ? ORDER BY name";
        self.0.rows(sql, [TOKEN], |row| {
            let expires: Option<i64> = row.get(4)?;
            Ok(TokenInfo {
                name: row.get(0)?,
                role: json_column(row, 1)?,
                guests: guest_labels(row, 2)?,
                created_unix_ms: row.get(3)?,
                expires_unix_ms: expires,
                expired: expires.is_some_and(|it| it <= now_ms()),
            })
        })
    }

    /// The names of the tokens that were created with this one, or with those in turn.
    pub(crate) fn descendants(&self, name: &str) -> Result<Vec<String>> {
        let sql = format!(
            "SELECT name FROM credentials WHERE kind = 'token' AND {DESCENDS} ORDER BY name"
        );
        self.0.rows(&sql, [name], |row| row.get(0))
    }

    /// Deletes a token, its descendants and their sessions. The name `local` ends the sessions that links have begun.
    /// Returns the names of the deleted tokens.
    ///
    /// # Errors
    /// There is no such token.
    pub fn revoke(&self, name: &str) -> Result<Vec<String>> {
        let revoked = [vec![name.into()], self.descendants(name)?].concat();
        let sql = format!("DELETE FROM credentials WHERE name = ?1 OR {DESCENDS}");
        match self.0.execute(&sql, [name])? {
            0 if name != LOCAL_USER => Err(Code::NotFound.error(format!(
                "there is no token {name}: `hearth token list` shows all"
            ))),
            _ => Ok(revoked),
        }
    }

    /// Makes a link to the page at `url` that signs in once, as an admin.
    ///
    /// # Errors
    /// The database cannot be written.
    pub fn login_link(&self, url: &str) -> Result<String> {
        // Each `hearth server status` makes a link that nobody uses.
        let sql = "DELETE FROM credentials WHERE kind = ? AND expires <= ?";
        self.0.execute(sql, params![LINK, now_ms()])?;
        let who = Principal::built_in(LOCAL_USER);
        let secret = self.insert(LINK, &who, Some(after(LINK_LIFETIME)))?;
        // Browsers send a fragment to nobody, so it ends up in no proxy's log.
        Ok(format!("{url}/#login={secret}"))
    }

    /// Brings the guests of all tokens up to date with `view`.
    pub(crate) fn follow_guests(&self, view: &ClusterView) -> Result<()> {
        let guests = view
            .state
            .guests()
            .map(|it| (it.2.uid(), it.2.name.as_str()));
        let guests = Vec::from_iter(guests);
        let sql = "SELECT owner, guests FROM credentials WHERE kind = ? AND guests != '[]'";
        let read = |row: &Row<'_>| Ok((row.get(0)?, json_column(row, 1)?));
        let tokens: Vec<(String, Vec<TokenGuest>)> = self.0.rows(sql, [TOKEN], read)?;
        for (id, before) in tokens {
            let after = Vec::from_iter(before.iter().map(|it| it.among(&guests)));
            if after != before {
                let sql = "UPDATE credentials SET guests = ? WHERE kind = ? AND owner = ?";
                self.0.execute(sql, params![to_json(&after), TOKEN, id])?;
            }
        }
        Ok(())
    }

    /// The holder of a token or session, unless it is unknown or has expired.
    pub(crate) fn authenticate(&self, secret: &str) -> Result<Option<Principal>> {
        let found = self.find(secret)?.filter(|it| it.kind != LINK);
        Ok(found.map(|it| it.who))
    }

    /// Begins a session for a token, or for a link, which that uses up. Returns the session's secret.
    pub(crate) fn sign_in(&self, secret: &str) -> Result<Option<(String, Principal)>> {
        let Some(found) = self.find(secret)?.filter(|it| it.kind != SESSION) else {
            return Ok(None);
        };
        let mut expires = after(SESSION_LIFETIME);
        if found.kind == TOKEN {
            expires = expires.min(found.expires.unwrap_or(i64::MAX));
        } else if !self.delete(secret, LINK)? {
            return Ok(None);
        }
        let session = self.insert(SESSION, &found.who, Some(expires))?;
        // The token may have been revoked since it was looked up, and its session must not outlive that.
        if found.kind == TOKEN && self.find(secret)?.is_none() {
            return self.delete(&session, SESSION).map(|_| None);
        }
        self.0.execute(
            "DELETE FROM credentials WHERE kind != ?1 AND expires <= ?2 OR rowid IN (
                SELECT rowid FROM credentials WHERE kind = ?3 AND owner = ?4 ORDER BY rowid DESC LIMIT -1 OFFSET ?5
            )",
            params![TOKEN, now_ms(), SESSION, found.who.id, MAX_SESSIONS_PER_TOKEN],
        )?;
        Ok(Some((session, found.who)))
    }

    /// Ends a session. A token stays valid.
    pub(crate) fn sign_out(&self, secret: &str) -> Result<bool> {
        self.delete(secret, SESSION)
    }

    fn delete(&self, secret: &str, kind: &str) -> Result<bool> {
        let sql = "DELETE FROM credentials WHERE hash = ? AND kind = ?";
        Ok(self.0.execute(sql, params![hash(secret), kind])? > 0)
    }

    fn find(&self, secret: &str) -> Result<Option<Credential>> {
        // A session has the guests of its token.
        let sql = "SELECT own.kind, own.expires, own.owner, own.name, own.role, coalesce(token.guests, own.guests)
                   FROM credentials own LEFT JOIN credentials token ON token.kind = 'token' AND token.owner = own.owner
                   WHERE own.hash = ? AND (own.expires IS NULL OR own.expires > ?)";
        let params = params![hash(secret), now_ms()];
        Ok(self.0.rows(sql, params, Credential::read)?.pop())
    }

    fn insert(&self, kind: &str, who: &Principal, expires: Option<i64>) -> Result<String> {
        let secret = format!("{PREFIX}{}", HEXLOWER.encode(&random::<32>()?));
        let (role, guests) = (to_json(&who.role), to_json(&who.guests));
        let (hash, now) = (hash(&secret), now_ms());
        self.0.execute(
            "INSERT INTO credentials VALUES (?, ?, ?, ?, ?, ?, ?, ?)",
            params![hash, kind, who.id, who.name, role, guests, now, expires],
        )?;
        Ok(secret)
    }
}

struct Credential {
    kind: String,
    expires: Option<i64>,
    who: Principal,
}

impl Credential {
    fn read(row: &Row<'_>) -> rusqlite::Result<Self> {
        Ok(Self {
            kind: row.get(0)?,
            expires: row.get(1)?,
            who: Principal {
                id: row.get(2)?,
                name: row.get(3)?,
                role: json_column(row, 4)?,
                guests: guest_labels(row, 5)?,
            },
        })
    }
}

fn guest_labels(row: &Row<'_>, index: usize) -> rusqlite::Result<Vec<String>> {
    let guests: Vec<TokenGuest> = json_column(row, index)?;
    Ok(guests.iter().map(TokenGuest::label).collect())
}

fn check(token: &NewToken) -> Result<()> {
    let is_plain = |it: char| it.is_ascii_alphanumeric() || "._-@".contains(it);
    let name = &token.name;
    let why = if !(1..=MAX_NAME_BYTES).contains(&name.len()) || !name.chars().all(is_plain) {
        format!("a token's name has 1 to {MAX_NAME_BYTES} letters, digits, or any of . _ - @")
    } else if name == LOCAL_USER {
        format!("the name {LOCAL_USER} stands for the links of `hearth web`: choose another")
    } else if token.role == Role::Admin && !token.guests.is_empty() {
        "an admin reaches all guests: only an operator or a viewer can be limited to some".into()
    } else if let Some(guest) = token.guests.iter().find(|it| parse_name(it).is_err()) {
        format!("{guest:?} cannot be a guest's name")
    } else {
        return Ok(());
    };
    Err(Code::InvalidRequest.error(why))
}

fn hash(secret: &str) -> [u8; 32] {
    Sha256::digest(secret).into()
}

fn random<const N: usize>() -> Result<[u8; N]> {
    hearth_pack::secret::random()
        .map_err(|error| Code::Failed.error(format!("cannot get random numbers: {error}")))
}

/// The time of day after `lifetime`, in milliseconds since 1970.
fn after(lifetime: Duration) -> i64 {
    now_ms().saturating_add(i64::try_from(lifetime.as_millis()).unwrap_or(i64::MAX))
}
