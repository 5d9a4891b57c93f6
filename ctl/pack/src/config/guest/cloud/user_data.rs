//! The user data for a `[guest.cloud]` without a file, which both cloud-init and FreeBSD's nuageinit read.
//!
//! A guest whose seed changes has to restart. So a text that was released stays here for the guests that have it.

/// The package, and its service on every system that we know.
const AGENT: &str = "qemu-guest-agent";
/// A shell's test for FreeBSD. Commands have no double quotes, since nuageinit's first YAML parser knows no escapes.
const IS_FREEBSD: &str = "[ $(uname) = FreeBSD ]";

/// What the table asks for.
pub struct Settings {
    /// A name that has passed `parse_user`, so it is a plain word to a shell.
    pub user: String,
    pub ssh_keys: Vec<String>,
    pub packages: Vec<String>,
}

impl Settings {
    /// The text for a new seed.
    ///
    /// For cloud-init, `user` renames the distribution's default user, who keeps the shell and the right to `sudo` or
    /// `doas` that suit that distribution; the entry in `users` is merged into it. nuageinit reads only `users`.
    /// Without that, or with keys at the top level, it creates an account with a well-known password.
    pub fn text(&self) -> String {
        [
            self.head(),
            format!("users:\n  - name: {}\n", quoted(&self.user)),
            list("    ", "ssh_authorized_keys", &self.ssh_keys),
            "ssh_pwauth: false\n".into(),
            list("", "packages", &self.packages),
            list("", "runcmd", &self.commands()),
        ]
        .concat()
    }

    /// The text that release 9d2b74e wrote. It must never change.
    pub fn first_text(&self) -> String {
        [
            self.head(),
            list("", "ssh_authorized_keys", &self.ssh_keys),
            list("", "packages", &self.packages),
        ]
        .concat()
    }

    fn head(&self) -> String {
        let mut text = format!("#cloud-config\nuser:\n  name: {}\n", quoted(&self.user));
        if self.user == "root" {
            text += "disable_root: false\n";
        }
        text
    }

    /// What runs once, after the packages are installed.
    fn commands(&self) -> Vec<String> {
        let (user, mut commands) = (&self.user, Vec::new());
        if user != "root" {
            // nuageinit leaves the password empty, and only `wheel` may use `su`. The keys for these would also act on
            // Linux, where a new group would take the number of the user's own.
            commands.push(format!(
                "if {IS_FREEBSD}; then pw usermod {user} -w no; pw groupmod wheel -m {user}; fi"
            ));
        }
        // A version, a suite or an architecture may follow a package's name.
        let is_agent = |package: &String| package.split(['=', '/', ':']).next() == Some(AGENT);
        if self.packages.iter().any(is_agent) {
            // Debian leaves the start to a udev rule, whose event is past by now. Alpine and FreeBSD enable nothing.
            // Without --no-block, systemd would hold up a guest that has no port for the agent.
            commands.push(format!(
                "if {IS_FREEBSD}; then sysrc qemu_guest_agent_enable=YES; service {AGENT} start; \
                 elif command -v systemctl >/dev/null; then systemctl start --no-block {AGENT}; \
                 elif command -v rc-update >/dev/null; then rc-update add {AGENT} default; \
                 rc-service {AGENT} start; fi"
            ));
        }
        commands
    }
}

/// A YAML key with a list of strings, or nothing if there are none.
fn list(indent: &str, key: &str, items: &[String]) -> String {
    let mut text = String::new();
    if !items.is_empty() {
        text = format!("{indent}{key}:\n");
        text.extend(
            items
                .iter()
                .map(|it| format!("{indent}  - {}\n", quoted(it))),
        );
    }
    text
}

/// A YAML string in ASCII. Without quotes, `no` would be a truth value and `007` a number.
fn quoted(text: &str) -> String {
    let escaped = text.chars().map(|it| match it {
        '"' | '\\' => format!("\\{it}"),
        ' '..='~' => it.to_string(),
        _ => format!("\\U{:08x}", u32::from(it)),
    });
    format!("\"{}\"", String::from_iter(escaped))
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    /// Runs the commands for a package on a system that has only these programs, and returns how they were called.
    fn calls(package: &str, system: &str, programs: &[&str]) -> String {
        let settings = Settings {
            user: "anna".into(),
            ssh_keys: Vec::new(),
            packages: vec![package.into()],
        };
        // Aliases stand in for the programs, and the path is empty, so nothing on this machine is started or changed.
        let mut lines = vec![format!("alias uname='echo {system}'")];
        lines.extend(programs.iter().map(|it| format!("alias {it}='echo {it}'")));
        lines.extend(settings.commands());
        let empty = tempfile::tempdir().unwrap();
        let output = Command::new("/bin/sh")
            .args(["-c", &lines.join("\n")])
            .env("PATH", empty.path())
            .output()
            .unwrap();
        assert!(
            output.status.success() && output.stderr.is_empty(),
            "{output:?}"
        );
        String::from_utf8(output.stdout).unwrap()
    }

    #[test]
    fn the_guest_agent_is_started_if_it_is_among_the_packages() {
        for package in [AGENT, "qemu-guest-agent/bookworm-backports"] {
            assert_eq!(
                calls(package, "Linux", &["systemctl"]),
                "systemctl start --no-block qemu-guest-agent\n"
            );
        }
        assert_eq!(
            calls(AGENT, "Linux", &["rc-update", "rc-service"]),
            "rc-update add qemu-guest-agent default\nrc-service qemu-guest-agent start\n"
        );
        assert!(
            calls(AGENT, "FreeBSD", &["pw", "sysrc", "service"])
                .ends_with("sysrc qemu_guest_agent_enable=YES\nservice qemu-guest-agent start\n")
        );
        assert_eq!(calls(AGENT, "NetBSD", &[]), "");
        assert_eq!(calls("qemu-guest-agent-doc", "Linux", &["systemctl"]), "");
    }

    #[test]
    fn on_freebsd_the_user_gets_no_password_and_may_become_root() {
        assert_eq!(
            calls("vim", "FreeBSD", &["pw"]),
            "pw usermod anna -w no\npw groupmod wheel -m anna\n"
        );
    }
}
