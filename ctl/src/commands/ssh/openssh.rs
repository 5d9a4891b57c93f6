//! The command line of OpenSSH's client. All that a guest contributes to it is a binary address.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Command;

use data_encoding::HEXLOWER;

/// The options of ssh(1) that take a value.
const OPTIONS_WITH_VALUE: &str = "BbcDEeFIiJLlmOoPpQRSWw";

pub struct Login<'a> {
    pub guest: &'a str,
    pub user: Option<String>,
    /// Names the host key, which so follows the guest to any address.
    pub identity: Vec<u8>,
    pub address: SocketAddr,
    pub is_tunnel: bool,
    pub known_hosts: PathBuf,
}

impl Login<'_> {
    /// ssh uses the first value of each option, so the user's come before ours.
    pub fn command(&self, arguments: &[String]) -> Command {
        let (options, remote_command) = split_options(arguments);
        let identity = HEXLOWER.encode(&self.identity);
        let known_hosts = self
            .known_hosts
            .to_string_lossy()
            .replace('%', "%%")
            .replace('\\', r"\\")
            .replace('"', "\\\"");
        let mut command = Command::new("ssh");
        command.args(options).args([
            format!("-oHostName={}", self.address.ip()),
            format!("-oPort={}", self.address.port()),
            format!("-oHostKeyAlias=hearth-{identity}"),
            format!("-oUserKnownHostsFile=\"{known_hosts}\""),
        ]);
        command.args(["-oStrictHostKeyChecking=accept-new", "-oCheckHostIP=no"]);
        if self.is_tunnel {
            // A proxy would reach its own loopback, and keep-alives do not wait for the lab's clock.
            command.args(["-oProxyCommand=none", "-oServerAliveInterval=0"]);
        }
        if let Some(user) = &self.user {
            command.args(["-l", user]);
        }
        // The prefix keeps the settings for another host of that name from applying.
        command
            .args(["--", &format!("hearth-{}", self.guest)])
            .args(remote_command);
        command
    }
}

/// Separates ssh's options from the remote command, as getopt(3) would.
fn split_options(arguments: &[String]) -> (&[String], &[String]) {
    let mut count = 0;
    while let Some(letters) = arguments.get(count).and_then(|it| it.strip_prefix('-')) {
        if letters == "-" {
            return (&arguments[..count], &arguments[count + 1..]);
        }
        let value_follows = letters
            .find(|it| OPTIONS_WITH_VALUE.contains(it))
            .is_some_and(|at| at + 1 == letters.len());
        count += 1 + usize::from(value_follows);
    }
    arguments.split_at(count.min(arguments.len()))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The settings that ssh prints instead of connecting.
    fn settings(arguments: &str) -> String {
        let login = Login {
            guest: "nas",
            user: Some("anna".into()),
            identity: vec![0xab, 1],
            address: "127.0.0.1:2222".parse().unwrap(),
            is_tunnel: true,
            known_hosts: "/my 100%/hosts".into(),
        };
        let arguments: Vec<_> = format!("-GF none {arguments}")
            .split_whitespace()
            .map(String::from)
            .collect();
        let output = login.command(&arguments).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    #[test]
    fn ssh_takes_the_users_options_before_ours() {
        for (arguments, expected) in [
            ("", "port 2222"),
            ("", "hostkeyalias hearth-ab01"),
            ("", "userknownhostsfile /my 100%/hosts"),
            ("ls -l root", "user anna"),
            ("-- -l root", "user anna"),
            ("-tl root ls", "user root"),
            ("-oBatchMode=yes -o User=root", "user root"),
        ] {
            assert!(
                settings(arguments).lines().any(|it| it == expected),
                "{arguments}: {expected}"
            );
        }
    }
}
