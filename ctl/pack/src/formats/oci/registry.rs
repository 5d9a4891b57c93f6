//! Asks a registry through `skopeo`, which brings authentication, credential helpers, mirrors and proxies.

use std::ffi::OsString;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use super::blob::Blob;
use super::documents::{Configuration, IndexOrManifest, Manifest, parse_verified};
use super::error::{Result, damaged, missing_program, printable, refused};
use super::layout::{Layout, StoredImage};
use super::limits::MAX_DOCUMENT_BYTES;
use super::pull_folder::PullFolder;
use super::select::{Selection, Source};
use super::{Digest, RegistryReference};
use crate::formats::helper::Helper;
use crate::formats::image_store::ImageError;
use crate::formats::image_store::scratch::Scratch;
use crate::formats::image_store::task::Task;

/// How long a registry may send nothing. skopeo waits up to four minutes for a rate limit to end.
const STALL_TIMEOUT: Duration = Duration::from_secs(300);

pub struct Registry<'a> {
    pub reference: &'a RegistryReference,
    pub task: &'a Task<'a>,
}

impl Registry<'_> {
    /// The digest of the manifest for arm64.
    pub fn resolve(&self) -> Result<Digest> {
        let named = self.reference.digest.as_ref();
        let bytes = self.inspect(named, &[])?;
        let digest = named.cloned().unwrap_or_else(|| Digest::of(&bytes));
        let mut selection = Selection::default();
        selection.add_document(self, &digest, parse_verified(&bytes, &digest)?)?;
        selection.finish()
    }

    /// Downloads the blobs of a manifest. When this returns, they are open files without a name.
    pub fn pull(&self, digest: &Digest) -> Result<StoredImage> {
        let manifest = self.manifest(digest)?.into_manifest()?;
        let scratch = Scratch::new(self.task.folder)?;
        // The squashfs is about as large as the compressed layers.
        scratch.check_space(2 * manifest.bytes)?;
        let folder = PullFolder::create(scratch.folder())?;
        let mut destination = OsString::from("dir:");
        destination.push(folder.blobs());

        let copy = |options: &[&str]| {
            let mut command = Command::new("skopeo");
            command
                .args(options)
                .args(["copy", "--quiet", "--remove-signatures", "--retry-times=2"])
                .args(
                    self.reference
                        .is_loopback()
                        .then_some("--src-tls-verify=false"),
                )
                .arg(self.reference.skopeo_name(Some(digest)))
                .arg(&destination)
                .stdout(Stdio::null());
            self.try_run(&mut command, || {
                let bytes = folder.stored_bytes();
                // skopeo stores the manifest too, and compares a blob's size only at its end.
                if bytes > manifest.bytes + MAX_DOCUMENT_BYTES {
                    return Err(damaged(
                        "the registry sends more than the manifest declares",
                    ));
                }
                scratch.check_space(0)?;
                self.task.report("pulling", bytes, Some(manifest.bytes))?;
                Ok(bytes)
            })
        };
        let outcome = match copy(&[])? {
            Err(errors) if lacks_policy(&errors) => copy(&["--insecure-policy"])?,
            outcome => outcome,
        };
        outcome.map_err(|it| explain(self.reference.host(), &it))?;
        Layout::Folder(folder.path().into()).image_of(digest, manifest)
    }

    fn inspect(&self, digest: Option<&Digest>, options: &[&str]) -> Result<Vec<u8>> {
        let output = tempfile::tempfile()?;
        let mut command = Command::new("skopeo");
        command
            .args(["inspect", "--raw"])
            .args(options)
            // Any value of this option would override the user's registries.conf.
            .args(self.reference.is_loopback().then_some("--tls-verify=false"))
            .arg(self.reference.skopeo_name(digest))
            .stdout(output.try_clone()?);
        self.run(&mut command, || {
            self.task
                .observer
                .status(format_args!("looking up {}", self.task.name));
            self.task.check_cancelled().map(|()| 0)
        })?;
        Blob::whole(output)?.read_document()
    }

    /// Runs skopeo, unless `tick` fails first. That returns how many bytes have arrived.
    fn run(&self, command: &mut Command, tick: impl FnMut() -> Result<u64>) -> Result<()> {
        self.try_run(command, tick)?
            .map_err(|it| explain(self.reference.host(), &it))
    }

    /// The same, with skopeo's standard error as an inner error.
    fn try_run(
        &self,
        command: &mut Command,
        mut tick: impl FnMut() -> Result<u64>,
    ) -> Result<std::result::Result<(), String>> {
        let host = self.reference.host();
        let skopeo =
            Helper::spawn(command).map_err(|it| missing_program("skopeo", "skopeo", &it))?;
        let (mut last_bytes, mut last_change) = (0, Instant::now());
        let outcome = skopeo.wait(|| {
            let bytes = tick()?;
            if bytes != last_bytes {
                (last_bytes, last_change) = (bytes, Instant::now());
            } else if last_change.elapsed() > STALL_TIMEOUT {
                let seconds = STALL_TIMEOUT.as_secs();
                return Err(explain(
                    host,
                    &format!("nothing has arrived for {seconds} s"),
                ));
            }
            Ok(())
        })?;
        Ok(outcome.status.success().then_some(()).ok_or(outcome.errors))
    }
}

impl Source for Registry<'_> {
    fn has(&self, _: &Digest) -> bool {
        true
    }

    fn manifest(&self, digest: &Digest) -> Result<IndexOrManifest> {
        parse_verified(&self.inspect(Some(digest), &[])?, digest)
    }

    fn configuration(&self, digest: &Digest, manifest: &Manifest) -> Result<Configuration> {
        parse_verified(
            &self.inspect(Some(digest), &["--config"])?,
            &manifest.config,
        )
    }
}

/// skopeo enforces a policy if there is one, but refuses to copy without one (containers-policy.json(5)). Only it knows
/// where it looks. It says so before it contacts the registry, whose own words come later in a message.
fn lacks_policy(errors: &str) -> bool {
    let message = errors
        .split_once("level=fatal msg=")
        .map(|it| it.1.trim_start_matches('"'));
    let cause = message.and_then(|it| it.strip_prefix("Error loading trust policy: "));
    cause.is_some_and(|it| {
        it.starts_with("no policy.json file found")
            || it.starts_with("open ") && it.contains("no such file")
    })
}

/// Turns skopeo's standard error into a fact and a remedy. Its exit code does not tell the causes apart.
pub fn explain(host: &str, errors: &str) -> ImageError {
    let message = errors
        .rsplit_once("level=fatal msg=")
        .map_or(errors, |it| it.1);
    let message = serde_json::from_str::<String>(message).unwrap_or_else(|_| message.into());
    // skopeo begins with this even if the name is valid.
    let cause = message
        .strip_prefix("Error parsing image name ")
        .and_then(|it| it.split_once(": "));
    let message = cause.map_or(&*message, |it| it.1);
    let lower_case = message.to_lowercase();
    let says = |phrases: &[&str]| phrases.iter().any(|it| lower_case.contains(it));
    let sign_in = format!("sign in with `skopeo login {host}` or `docker login {host}`");
    let (what, help) = if says(&[
        "toomanyrequests",
        "too many requests",
        "statuscode: 429",
        "http 429",
    ]) {
        (
            format!("cannot be pulled now, because the rate limit of {host} is reached"),
            format!("try again later, or {sign_in}, which usually raises the limit"),
        )
    } else if says(&[
        "unauthorized",
        "denied:",
        "resource is denied",
        "authentication required",
        "invalid username",
        "forbidden",
    ]) {
        (
            format!("does not exist on {host}, or needs other credentials"),
            format!("check its name; if it is private, {sign_in}"),
        )
    } else if says(&["manifest unknown", "name unknown", "statuscode: 404"]) {
        (
            format!("does not exist on {host}"),
            "check its name, and its tag or digest".into(),
        )
    } else if says(&["http response to https client"]) {
        return refused(
            "is on a registry without HTTPS",
            format!(
                "if you trust the network, add the lines `[[registry]]`, `location = \"{host}\"` and \
                 `insecure = true` to ~/.config/containers/registries.conf"
            ),
        );
    } else if says(&["x509:"]) {
        (
            "is on a registry whose certificate is not trusted".into(),
            format!(
                "check this machine's date; a private CA's certificate belongs in \
                 ~/.config/containers/certs.d/{host}/ca.crt"
            ),
        )
    } else if says(&["digest did not match", "does not match", "size mismatch"]) {
        return damaged(format_args!(
            "what {host} has sent does not match its digest"
        ));
    } else if says(&["source image rejected"]) {
        (
            "is rejected by this machine's signature policy".into(),
            "use an image that the policy accepts; see `man containers-policy.json`".into(),
        )
    } else {
        (
            format!("cannot be pulled from {host}"),
            "check the registry's name and the network, and try again".into(),
        )
    };
    refused(format!("{what} ({})", printable(message.trim())), help)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_missing_policy_is_done_without() {
        for (message, is_missing) in [
            (
                "Error loading trust policy: open /etc/containers/policy.json: no such file or directory",
                true,
            ),
            (
                "Error loading trust policy: no policy.json file found at any of the following",
                true,
            ),
            (
                "Error loading trust policy: open /etc/containers/policy.json: permission denied",
                false,
            ),
            (
                "Source image rejected: Error loading trust policy: open x: no such file or directory",
                false,
            ),
        ] {
            assert_eq!(
                lacks_policy(&format!("time=\"now\" level=fatal msg=\"{message}\"")),
                is_missing,
                "{message}"
            );
        }
    }
}
