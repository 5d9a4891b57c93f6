//! Keeps the backups, restores and trials of another machine apart from those of the server guest.
//!
//! The other machine has the guest write a claim that expires, and renews it for as long as it works. The claim is on
//! the guest's volume, so it outlasts a failover.

use std::path::{Path, PathBuf};
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::thread::{self, JoinHandle};
use std::time::Duration;
use std::{fs, iter};

use hearth_common::private::Access;
use hearth_pack::secret;
use serde::{Deserialize, Serialize};

use super::key_file::{Contender, KeyFile, LOCK_INTERVAL, WAITING_BYTE, waiting_for_backup};
use crate::cluster::key_guard::server_guest;
use crate::operations::containers::{ExecRequest, run_command};
use crate::workflows::{in_cluster, kept_config};
use crate::{CancelToken, Client, Code, Environment, Error, Result, WithCode as _};

const LIFETIME: Duration = Duration::from_mins(3);
const RENEW_INTERVAL: Duration = Duration::from_secs(40);
const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);
/// How often the server tries its lock for one request, while its backup is giving way. That takes 10 s.
const LOCK_ATTEMPTS: u32 = 40;
/// A view of the cluster state needs the stack of a main thread.
const STACK_BYTES: usize = 8 << 20;

#[derive(Serialize, Deserialize)]
struct Request {
    holder: u64,
    release: bool,
    /// Asks a backup of the server to give way.
    #[serde(default)]
    contender: Option<Contender>,
    /// Those to whom the holder's backup would give way.
    #[serde(default)]
    gives_way_to: Vec<Contender>,
}

impl Request {
    fn new(holder: u64, release: bool) -> Self {
        Self {
            holder,
            release,
            contender: None,
            gives_way_to: Vec::new(),
        }
    }
}

#[derive(Serialize, Deserialize)]
struct Record {
    holder: u64,
    renewed_unix_ms: u64,
    #[serde(default)]
    gives_way_to: Vec<Contender>,
}

/// This machine's claim. Dropping it releases it.
pub struct Claim {
    stop: Sender<()>,
    holder: u64,
    /// It returns its client, for the release.
    renewer: Option<JoinHandle<Client>>,
}

impl Claim {
    /// Returns `None` if no server guest answers: the tool has to work without it.
    pub fn take(client: &mut Client, contender: Option<Contender>) -> Result<Option<Self>> {
        if !running_server(client).is_ok_and(|it| it.is_some()) {
            return Ok(None);
        }
        let environment = Environment {
            cancel: CancelToken::default(),
            ..client.environment().clone()
        };
        // A sibling would take the messages that boards send to the backup.
        let mut own = Client::connect(client.config().clone(), environment)?;
        let holder = secret::random_number().code(Code::Failed)?;
        let (mut wait, mut is_server_busy) =
            (waiting_for_backup(client.environment().clone()), false);
        loop {
            match send(
                &mut own,
                &Request {
                    contender,
                    ..Request::new(holder, false)
                },
            ) {
                Ok(None) => break,
                Ok(Some(refusal)) if refusal.code == Code::Timeout => {
                    is_server_busy = true;
                    wait()?;
                }
                Ok(Some(refusal)) => return Err(refusal),
                Err(_) if is_server_busy => return Err(busy()),
                Err(error) => {
                    client.note(text!(
                        "the server could not be told to hold its backups back: {error}"
                    ));
                    return Ok(None);
                }
            }
        }
        let (stop, stopped) = channel();
        let operation = client.environment().clone();
        let file = KeyFile::open(&client.config().key_file)?;
        let keep_renewing = move || {
            let is_due = || stopped.recv_timeout(RENEW_INTERVAL) == Err(RecvTimeoutError::Timeout);
            interrupt_if_refused(
                &operation,
                iter::from_fn(|| is_due().then(|| renew(&mut own, holder, &file))),
            );
            own
        };
        let renewer = thread::Builder::new()
            .stack_size(STACK_BYTES)
            .spawn(keep_renewing);
        let renewer = renewer
            .map_err(|error| Code::Failed.error(format!("cannot start a thread: {error}")))?;
        Ok(Some(Self {
            stop,
            holder,
            renewer: Some(renewer),
        }))
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        if self.stop.send(()).is_ok()
            && let Some(Ok(mut client)) = self.renewer.take().map(JoinHandle::join)
        {
            // A claim that is not released expires.
            let _ = send(&mut client, &Request::new(self.holder, true));
        }
    }
}

/// Renews a claim, and passes the signals between this machine's `file` and the server's.
fn renew(client: &mut Client, holder: u64, file: &KeyFile) -> Result<Option<Error>> {
    let contenders = [
        Contender::Restore,
        Contender::RequestedBackup,
        Contender::ScheduledBackup,
    ];
    let gives_way_to = contenders
        .into_iter()
        .filter(|it| file.has_signal(*it as u8))
        .collect();
    let mut refusal = send(
        client,
        &Request {
            gives_way_to,
            ..Request::new(holder, false)
        },
    )?;
    file.signal(
        WAITING_BYTE,
        refusal.take_if(|it| it.code == Code::Timeout).is_some(),
    );
    Ok(refusal)
}

/// A renewal without an answer is followed by others in time. A refusal means that the claim has expired, as when a
/// laptop has slept, and that somebody else is now removing this operation's snapshots and trials.
fn interrupt_if_refused(
    operation: &Environment,
    mut renewals: impl Iterator<Item = Result<Option<Error>>>,
) {
    if renewals.any(|it| matches!(it, Ok(Some(_)))) {
        operation.note(
            "another backup, restore or trial began while this machine could not reach the server, so this command \
             stops. Repeat it when that has ended",
        );
        operation.cancel.interrupt();
    }
}

fn running_server(client: &mut Client) -> Result<Option<String>> {
    let view = client.view()?;
    let guest = server_guest(&view.state).filter(|it| view.is_owned(*it));
    Ok(guest.map(|it| view.guest_name(it)))
}

/// Returns the server's refusal, if somebody else is at work. It is a timeout if one of the two has yet to give way.
fn send(client: &mut Client, request: &Request) -> Result<Option<Error>> {
    let guest = running_server(client)?.ok_or_else(|| Code::Conflict.error("it does not run"))?;
    let input = serde_json::to_vec(request).expect("it has no map");
    let request = ExecRequest::new(&guest, in_cluster::command("claim"));
    let output = run_command(client, &request, &input, ANSWER_TIMEOUT)?;
    let answer: serde_json::Value = serde_json::from_str(&output.stdout).unwrap_or_default();
    match output.exit_code {
        0 => Ok(None),
        _ if answer["code"] == Code::Busy.as_str() => Ok(Some(busy())),
        _ if answer["code"] == Code::Timeout.as_str() => Ok(Some(busy().with_code(Code::Timeout))),
        code => Err(Code::Failed.error(format!("its command has ended with exit code {code}"))),
    }
}

/// Takes, renews or releases a claim in the server guest, which has its key in `key_file`.
///
/// # Errors
/// [`Code::Busy`] if the server or a third machine is at work, or the claim cannot be written. [`Code::Timeout`] if the
/// server's backup has yet to give way, or if the claim is renewed and the server waits for its holder to do that.
pub fn receive_claim(key_file: &Path, request: &[u8], unix_ms: u64) -> Result<()> {
    let Request {
        holder,
        release,
        contender,
        gives_way_to,
    } = serde_json::from_slice(request)
        .map_err(|error| Code::InvalidRequest.error(error.to_string()))?;
    let (file, mut attempts) = (KeyFile::open(key_file)?, 0..LOCK_ATTEMPTS);
    let exclusive = file.lock_as(contender, &mut || {
        thread::sleep(LOCK_INTERVAL);
        attempts
            .next()
            .map(drop)
            .ok_or_else(|| Code::Timeout.error("a backup is saving its progress"))
    });
    // Whoever has the lock during a claim is about to be refused, and must not make a renewal fail.
    if !current_claim(key_file, unix_ms).map_or(exclusive.is_ok(), |it| it.holder == holder) {
        return Err(exclusive.err().unwrap_or_else(busy));
    }
    let is_wanted = !gives_way_to.is_empty() && file.has_signal(WAITING_BYTE);
    let record = (!release).then_some(Record {
        holder,
        renewed_unix_ms: unix_ms,
        gives_way_to,
    });
    let bytes = serde_json::to_vec(&record).expect("it has no map");
    kept_config::write(&record_path(key_file), &bytes, Access::Private)?;
    match is_wanted {
        true => Err(Code::Timeout.error("the server waits for the backup to give way")),
        false => Ok(()),
    }
}

/// Fails if another machine has a claim. If its backup gives way to `contender`, this asks it to, and waits. `file` is
/// the server's key file, at `path`.
pub fn await_unclaimed(
    (file, path): (&KeyFile, &Path),
    contender: Option<Contender>,
    unix_ms: &dyn Fn() -> u64,
    wait: &mut dyn FnMut() -> Result<()>,
) -> Result<()> {
    while let Some(claim) = current_claim(path, unix_ms()) {
        if !contender.is_some_and(|it| claim.gives_way_to.contains(&it)) {
            return Err(busy());
        }
        file.signal(WAITING_BYTE, true);
        wait()?;
    }
    file.signal(WAITING_BYTE, false);
    Ok(())
}

/// A claim from far in the future was made by a wrong clock, and has expired.
fn current_claim(key_file: &Path, unix_ms: u64) -> Option<Record> {
    let record: Record = serde_json::from_slice(&fs::read(record_path(key_file)).ok()?).ok()?;
    let age = Duration::from_millis(unix_ms.abs_diff(record.renewed_unix_ms));
    (age < LIFETIME).then_some(record)
}

fn record_path(key_file: &Path) -> PathBuf {
    key_file.with_file_name("backup.claim")
}

fn busy() -> Error {
    Code::Busy.error(format!(
        "a backup, restore or trial of this cluster is running on another machine: wait for it, or cancel it there or \
         on the page. One that was killed counts for {} more minutes",
        LIFETIME.as_secs() / 60
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_claim_excludes_others_until_it_is_released_or_expires() {
        let folder = tempfile::tempdir().unwrap();
        let key = folder.path().join("cluster.key");
        fs::write(&key, "").unwrap();
        let ask = |holder, release, minute: u64| {
            let request = serde_json::to_vec(&Request::new(holder, release)).unwrap();
            receive_claim(&key, &request, minute * 60_000).is_ok()
        };
        let lock = || {
            let file = KeyFile::open(&key).unwrap();
            file.try_lock().map(|()| file).unwrap()
        };
        let own_backup = lock();
        assert!(!ask(1, false, 10));
        drop(own_backup);
        assert!(ask(1, false, 10) && ask(1, false, 12) && !ask(2, false, 14) && !ask(2, true, 14));
        let is_free = |minute: u64| current_claim(&key, minute * 60_000).is_none();
        assert_eq!([0, 14, 15].map(is_free), [true, false, true]);
        let _servers_attempt = lock();
        assert!(ask(1, false, 12) && !ask(1, false, 15));
        assert!(ask(1, true, 13) && is_free(13));
    }

    #[test]
    fn the_server_waits_only_for_a_backup_that_gives_way_to_it_and_tells_its_next_renewal() {
        let folder = tempfile::tempdir().unwrap();
        let key = folder.path().join("cluster.key");
        fs::write(&key, "").unwrap();
        let ask = |release, gives_way_to: &[Contender]| {
            let request = Request {
                gives_way_to: gives_way_to.into(),
                ..Request::new(1, release)
            };
            receive_claim(&key, &serde_json::to_vec(&request).unwrap(), 0).map_err(|it| it.code)
        };
        ask(false, &[Contender::Restore]).unwrap();
        let file = KeyFile::open(&key).unwrap();
        file.try_lock().unwrap();
        let mut give_way = || {
            assert_eq!(ask(false, &[Contender::Restore]), Err(Code::Timeout));
            ask(true, &[]).unwrap();
            Ok(())
        };
        let mut outcome = |contender| {
            await_unclaimed((&file, &key), contender, &|| 0, &mut give_way).map_err(|it| it.code)
        };
        let contenders = [
            None,
            Some(Contender::ScheduledBackup),
            Some(Contender::Restore),
        ];
        assert_eq!(
            contenders.map(&mut outcome),
            [Err(Code::Busy), Err(Code::Busy), Ok(())]
        );
        assert_eq!(ask(false, &[]), Err(Code::Busy));
    }

    #[test]
    fn only_a_refused_renewal_interrupts_the_operation() {
        let (operation, silence) = (Environment::default(), || {
            Err(Code::Timeout.error("no answer"))
        });
        interrupt_if_refused(&operation, [Ok(None), silence()].into_iter());
        assert!(!operation.is_cancelled());
        interrupt_if_refused(&operation, [silence(), Ok(Some(busy()))].into_iter());
        assert!(operation.is_cancelled() && operation.cancel.is_interrupted());
    }
}
