//! The server guest's SSH key and settings, with which restic reaches an `sftp:` repository unattended.

use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::{env, fs};

use hearth_client::{Code, Error, Result, kept_config};
use hearth_common::private::{self, Access};

use super::temporary_file;

/// Nobody is there to answer a question, or to end a connection whose host has gone.
const SETTINGS: &str =
    "BatchMode yes\nStrictHostKeyChecking accept-new\nConnectTimeout 30\nServerAliveInterval 60\n";
const DEFAULT_PORT: &str = "22";

/// The server guest's line for a host's `authorized_keys`. The first call creates the key and the settings in `~/.ssh`,
/// so this is only for the server guest.
///
/// # Errors
/// `ssh-keygen` fails, or the files cannot be written.
pub fn server_ssh_key() -> Result<String> {
    keygen(Command::new("ssh-keygen").arg("-yf").arg(prepare()?))
}

/// Creates the settings and the key unless they exist, and returns the key's path.
pub fn prepare() -> Result<PathBuf> {
    let home = env::home_dir().ok_or_else(|| Code::File.error("HOME is not set"))?;
    let (settings, key) = (home.join(".ssh/config"), home.join(".ssh/id_ed25519"));
    if !settings.exists() {
        kept_config::write(&settings, SETTINGS.as_bytes(), Access::Private)?;
    }
    if !key.exists() {
        let folder = private::temporary_folder(&home).map_err(temporary_file)?;
        let new = folder.path().join("key");
        let options = ["-t", "ed25519", "-N", "", "-C", "hearth-server", "-f"];
        keygen(Command::new("ssh-keygen").args(options).arg(&new))?;
        // Unlike a rename, a link does not replace a key that another thread has made and shown meanwhile.
        let sync = |path| fs::File::open(path)?.sync_all();
        let linked = sync(new.clone()).and_then(|()| fs::hard_link(&new, &key));
        let stored = if key.exists() {
            sync(home.join(".ssh"))
        } else {
            linked
        };
        stored.map_err(|error| Error::file("write", &key, error))?;
    }
    Ok(key)
}

fn keygen(command: &mut Command) -> Result<String> {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_owned();
    let why = match command.stdin(Stdio::null()).output() {
        Ok(output) if output.status.success() => return Ok(text(&output.stdout)),
        Ok(output) => text(&output.stderr),
        Err(error) => error.to_string(),
    };
    Err(Code::Failed.error(format!("ssh-keygen has failed: {why}")))
}

/// Explains restic's `errors` if they show that ssh has refused the host, or the host the server.
pub fn explain(
    location: &str,
    errors: &str,
    public_key: impl FnOnce() -> Result<String>,
) -> Option<Error> {
    let host = known_host(location).filter(|_| errors.contains("unable to start the sftp"))?;
    let why = if errors.contains("HOST IDENTIFICATION HAS CHANGED") {
        format!(
            "the SSH host key of {host} has changed, so another machine may be posing as it. If you have reinstalled \
             or replaced it, run `ssh-keygen -R '{host}'` in the Shell tab of the server guest"
        )
    } else if errors.contains("Permission denied (") {
        format!(
            "{host} refuses the server's SSH key. Add this line to the user's ~/.ssh/authorized_keys there: `{}`",
            public_key().ok()?
        )
    } else {
        return None;
    };
    Some(Code::Unreachable.error(why))
}

/// The host of an `sftp:` repository, as `known_hosts` names it.
fn known_host(location: &str) -> Option<String> {
    let rest = location.strip_prefix("sftp:")?;
    let authority = match rest.strip_prefix("//") {
        Some(url) => url.split('/').next()?,
        None => rest.split(':').next()?,
    };
    let address = authority.rsplit('@').next()?.to_ascii_lowercase();
    let with_port = address.rsplit_once(':').filter(|_| !address.ends_with(']'));
    let (host, port) = with_port.unwrap_or((&address, DEFAULT_PORT));
    let host = host.trim_matches(['[', ']']);
    Some(match port {
        DEFAULT_PORT => host.into(),
        _ => format!("[{host}]:{port}"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn explained(location: &str, line: &str) -> Option<String> {
        let errors = format!(
            "subprocess ssh: {line}\nFatal: unable to start the sftp session, error: EOF\n"
        );
        explain(location, &errors, || Ok("ssh-ed25519 AAAA".into())).map(|it| it.to_string())
    }

    #[test]
    fn the_advice_for_a_changed_host_key_names_the_entry_in_known_hosts() {
        for (location, entry) in [
            ("sftp:anna@NAS:/backups/a@b", "nas"),
            ("sftp://anna@nas:22//backups", "nas"),
            ("sftp://anna@nas:2222/backups", "[nas]:2222"),
            ("sftp://[2001:db8::1]/backups", "2001:db8::1"),
        ] {
            let advice = explained(
                location,
                "@ WARNING: REMOTE HOST IDENTIFICATION HAS CHANGED! @",
            )
            .unwrap();
            assert!(advice.contains(&format!("-R '{entry}'")), "{advice}");
        }
    }

    #[test]
    fn only_a_refused_sign_in_shows_the_public_key() {
        let advice = explained("sftp:nas:b", "anna@nas: Permission denied (publickey).");
        assert!(advice.unwrap().ends_with("`ssh-ed25519 AAAA`"));
        assert_eq!(explained("sftp:nas:b", "Connection refused"), None);
    }
}
