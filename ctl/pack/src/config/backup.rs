//! `[backup]` and `[guest.backup]`: where, when and for how long guests are backed up.
//!
//! None of it goes into a package. Secrets stand in files, which this module names and never reads.

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use hearth_common::source::Problem;
use hearth_common::units::Unit;
use toml::de::DeTable;

use crate::config::syntax::keys::{Keys, Located};

const MINUTE: u32 = 60;
const HOUR: u32 = 60 * MINUTE;
const DAY: u32 = 24 * HOUR;
/// The shortest interval of a schedule, in seconds.
const INTERVAL_MIN_S: u32 = 5 * MINUTE;
/// The longest one.
const INTERVAL_MAX_S: u32 = 31 * DAY;
/// The largest value of a `keep_…` key.
const KEEP_MAX: u32 = 10_000;
/// The longest `trial_line`, in bytes.
const TRIAL_LINE_BYTES: usize = 200;
/// The password's file, beside the configuration, unless `password_file` names another.
pub const DEFAULT_PASSWORD_FILE: &str = "backup.key";
/// The key of `[backup]` that limits what the schedule reads back, and its default in MiB a week.
const VERIFY_BUDGET: (&str, u32) = ("verify_budget", 20 << 10);
const WEEKDAYS: [&str; 7] = ["Mon", "Tue", "Wed", "Thu", "Fri", "Sat", "Sun"];

/// A restic repository, and the files with its secrets.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RepositoryConfig {
    /// A folder's path, or `sftp:…`, `s3:…` or `rest:…` as restic takes it. It has no password in it.
    pub location: String,
    /// The file whose first line is the repository's password.
    pub password_file: PathBuf,
    /// A file of `NAME=value` lines for restic's environment, such as S3's keys.
    pub environment_file: Option<PathBuf>,
}

/// When backups are made. Times of day are local to the machine that keeps the schedule.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Schedule {
    /// Only on request, so a backup is never overdue.
    Manual,
    /// At this interval.
    Every(Duration),
    /// Once a day or once a week.
    At {
        /// The day of the week, from 0 for Monday; `None` for every day.
        weekday: Option<u8>,
        /// From 0 to 23.
        hour: u8,
        /// From 0 to 59.
        minute: u8,
    },
}

impl Schedule {
    /// The usual time between two backups; `None` for [`Self::Manual`].
    pub fn period(self) -> Option<Duration> {
        match self {
            Self::Manual => None,
            Self::Every(interval) => Some(interval),
            Self::At { weekday: None, .. } => Some(seconds(DAY)),
            Self::At { .. } => Some(seconds(7 * DAY)),
        }
    }

    /// Parses `03:00`, `Sun 03:00`, `every 6h` or `manual`.
    ///
    /// # Errors
    /// It is none of these, or out of range.
    pub fn parse(text: &str) -> Result<Self, String> {
        let malformed = || {
            format!(
                "{text:?} is not a schedule: write \"03:00\", \"Sun 03:00\", \"every 6h\" or \"manual\""
            )
        };
        let (weekday, time) = match text.split_whitespace().collect::<Vec<_>>()[..] {
            ["manual"] => return Ok(Self::Manual),
            ["every", interval] if !interval.ends_with(|it: char| it.is_ascii_digit()) => {
                let interval = Unit::SECONDS.parse(interval).map_err(|_| malformed())?;
                let range = INTERVAL_MIN_S.into()..=INTERVAL_MAX_S.into();
                return match range.contains(&interval) {
                    true => Ok(Self::Every(Duration::from_secs(interval))),
                    false => Err(format!(
                        "{text:?} is out of range: give an interval from 5 minutes to 31 days"
                    )),
                };
            }
            [time] => (None, time),
            [day, time] => {
                let found = (0..)
                    .zip(WEEKDAYS)
                    .find(|it| it.1.eq_ignore_ascii_case(day));
                (Some(found.ok_or_else(malformed)?.0), time)
            }
            _ => return Err(malformed()),
        };
        let (hour, minute) = time.split_once(':').ok_or_else(malformed)?;
        let below = |text: &str, end: u8| text.parse().ok().filter(|it| *it < end);
        match (below(hour, 24), below(minute, 60)) {
            (Some(hour), Some(minute)) => Ok(Self::At {
                weekday,
                hour,
                minute,
            }),
            _ => Err(malformed()),
        }
    }
}

impl fmt::Display for Schedule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::Manual => write!(f, "manual"),
            Self::Every(interval) => match interval.as_secs() {
                it if it % u64::from(HOUR) == 0 => write!(f, "every {}h", it / u64::from(HOUR)),
                it if it % u64::from(MINUTE) == 0 => write!(f, "every {}m", it / u64::from(MINUTE)),
                it => write!(f, "every {it}s"),
            },
            Self::At {
                weekday,
                hour,
                minute,
            } => {
                if let Some(day) = weekday.and_then(|it| WEEKDAYS.get(usize::from(it))) {
                    write!(f, "{day} ")?;
                }
                write!(f, "{hour:02}:{minute:02}")
            }
        }
    }
}

/// Which of a guest's backups stay. A backup stays if any of the rules keeps it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Retention {
    /// The newest ones; at least 1.
    pub last: u32,
    /// The newest one of each of so many days that have one.
    pub daily: u32,
    /// The same for ISO weeks.
    pub weekly: u32,
    /// The same for months.
    pub monthly: u32,
}

/// How a restore is tried.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TrialPolicy {
    /// The time between two trials; `None` if there are none unless asked for.
    pub interval: Option<Duration>,
    /// The text on the console that shows that the guest is up.
    pub line: String,
    /// How long the guest may take to boot.
    pub timeout: Duration,
    /// A container's app cannot run without a network, so that its failure says nothing about the backup.
    pub needs_network: bool,
}

impl Default for TrialPolicy {
    fn default() -> Self {
        Self {
            interval: Some(seconds(7 * DAY)),
            line: "login:".into(),
            timeout: seconds(10 * MINUTE),
            needs_network: false,
        }
    }
}

/// How one guest is backed up.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackupPolicy {
    /// Where to.
    pub repository: RepositoryConfig,
    /// When.
    pub schedule: Schedule,
    /// Which backups stay.
    pub keep: Retention,
    /// How a restore is tried.
    pub trial: TrialPolicy,
}

/// What a configuration says about backups.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BackupConfig {
    /// `[backup]`, which also covers guests that are not in the file.
    pub default: Option<BackupPolicy>,
    /// The guests that differ; `None` for `backup = false`.
    pub guests: BTreeMap<String, Option<BackupPolicy>>,
}

impl BackupConfig {
    /// For a repository whose configuration is not at hand: nothing is due, and no retention is set.
    pub fn for_reading(repository: RepositoryConfig) -> Self {
        let policy = BackupPolicy {
            repository,
            schedule: Schedule::Manual,
            keep: Retention {
                last: u32::MAX,
                daily: 0,
                weekly: 0,
                monthly: 0,
            },
            trial: TrialPolicy::default(),
        };
        Self {
            default: Some(policy),
            guests: BTreeMap::new(),
        }
    }

    /// How that guest is backed up, if it is.
    pub fn policy(&self, guest: &str) -> Option<&BackupPolicy> {
        self.guests
            .get(guest)
            .map_or(self.default.as_ref(), Option::as_ref)
    }

    /// All repositories, each once, that of `[backup]` first.
    pub fn repositories(&self) -> Vec<&RepositoryConfig> {
        let mut all: Vec<&RepositoryConfig> = Vec::new();
        for policy in self.default.iter().chain(self.guests.values().flatten()) {
            if all
                .iter()
                .all(|it| it.location != policy.repository.location)
            {
                all.push(&policy.repository);
            }
        }
        all
    }
}

/// The bytes that the schedule may read back from the repositories in a week, by the text of a configuration. A mistake
/// gives the default; loading the configuration reports it.
pub fn verify_budget(text: &str) -> u64 {
    let read = |document: &DeTable<'_>| {
        let problems = &mut Vec::new();
        let table = Keys::new(document, 0..0, "the file", problems).table("backup", "")?;
        read_verify_budget(&mut Keys::of(&table, "[backup]", problems))
    };
    let mib = DeTable::parse(text).ok().and_then(|it| read(it.get_ref()));
    u64::from(mib.unwrap_or(VERIFY_BUDGET.1)) << 20
}

fn read_verify_budget(keys: &mut Keys<'_, '_, '_>) -> Option<u32> {
    let example = "verify_budget = \"20G\"";
    // A bare 20 would be MiB here, and a thousandth of what was meant.
    let found = keys.parsed(VERIFY_BUDGET.0, example, |text| {
        let mib = Unit::MIB
            .parse(text)
            .ok()
            .and_then(|it| u32::try_from(it).ok());
        let why = || format!("{text:?} is not a budget: give at least 1M, as in \"20G\"");
        mib.filter(|it| *it > 0).ok_or_else(why)
    });
    found.map(|it| it.value)
}

/// Reads `[backup]` and the `backup` key of each `[[guest]]`. Paths start from `folder`.
pub(crate) fn read(
    table: Option<&Located<&DeTable<'_>>>,
    guests: &[Located<&DeTable<'_>>],
    folder: &Path,
    problems: &mut Vec<Problem>,
) -> BackupConfig {
    let default = table.and_then(|it| read_policy(it, "[backup]", None, folder, problems));
    let mut own = BTreeMap::new();
    for guest in guests {
        let name = guest.value.get("name").and_then(|it| it.get_ref().as_str());
        let Some((name, value)) = name.zip(guest.value.get("backup")) else {
            continue;
        };
        let (span, value) = (value.span(), value.get_ref());
        let policy = match (value.as_bool(), value.as_table()) {
            (Some(false), _) => None,
            (Some(true), _) if table.is_some() => continue,
            // The mistakes of `[backup]` are reported already.
            (_, Some(_)) if table.is_some() && default.is_none() => continue,
            (_, Some(value)) => {
                let table = Located { value, span };
                read_policy(&table, "[guest.backup]", default.as_ref(), folder, problems)
            }
            _ => {
                let message = "`backup` is false or a table, or true if there is a [backup]";
                let help = "write backup = false, or [guest.backup] with the keys of [backup]";
                problems.push(Problem::at(span, message, help));
                continue;
            }
        };
        own.insert(name.to_owned(), policy);
    }
    BackupConfig {
        default,
        guests: own,
    }
}

fn read_policy(
    table: &Located<&DeTable<'_>>,
    what: &'static str,
    inherited: Option<&BackupPolicy>,
    folder: &Path,
    problems: &mut Vec<Problem>,
) -> Option<BackupPolicy> {
    let mut keys = Keys::of(table, what, problems);
    let repository = read_repository(&mut keys, inherited.map(|it| &it.repository), folder);
    let schedule = keys.parsed("schedule", "schedule = \"03:00\"", Schedule::parse);
    let schedule = schedule.map(|it| it.value);
    let keep = read_retention(&mut keys, inherited.map(|it| it.keep));
    let trial = read_trial(&mut keys, inherited.map(|it| &it.trial));
    if what == "[backup]" {
        read_verify_budget(&mut keys);
    } else {
        keys.refuse(
            VERIFY_BUDGET.0,
            "it applies to all guests together: move it under [backup]",
        );
    }
    let help = "put the password into a file of its own, and name that with `password_file`";
    keys.without_quoting("password", |it| it.refuse("password", help));
    keys.finish();
    let nightly = Schedule::At {
        weekday: None,
        hour: 3,
        minute: 0,
    };
    Some(BackupPolicy {
        repository: repository?,
        schedule: schedule.unwrap_or(inherited.map_or(nightly, |it| it.schedule)),
        keep,
        trial,
    })
}

fn read_repository(
    keys: &mut Keys<'_, '_, '_>,
    inherited: Option<&RepositoryConfig>,
    folder: &Path,
) -> Option<RepositoryConfig> {
    const EXAMPLE: &str = "repository = \"/mnt/backups/home\"";
    if inherited.is_none() {
        keys.require("repository", EXAMPLE);
    }
    let location = keys.text("repository", EXAMPLE);
    let location = location.map(|it| {
        let checked = repository_location(it.value, folder);
        keys.without_quoting("repository", |keys| keys.checked(it.span, checked))
    });
    let mut file = |key| Some(folder.join(keys.text(key, &format!("{key} = \"FILE\""))?.value));
    let (password_file, environment_file) = (file("password_file"), file("environment_file"));
    Some(RepositoryConfig {
        location: location.unwrap_or_else(|| Some(inherited?.location.clone()))?,
        password_file: password_file
            .or_else(|| Some(inherited?.password_file.clone()))
            .unwrap_or_else(|| folder.join(DEFAULT_PASSWORD_FILE)),
        environment_file: environment_file.or_else(|| inherited?.environment_file.clone()),
    })
}

/// Checks a repository's location, and makes a folder's path absolute, starting from `folder`.
///
/// # Errors
/// It is empty, of an unknown kind, or has a password in it. The message never repeats the location.
pub fn repository_location(text: &str, folder: &Path) -> Result<String, String> {
    const KINDS: &str = "write a folder's path, sftp:USER@HOST:/PATH or s3:https://HOST/BUCKET";
    let scheme = text.split_once(':').filter(|it| !it.0.contains('/'));
    match scheme {
        _ if text.is_empty() || text.starts_with('~') || text.contains(char::is_control) => {
            Err(format!("this is not a repository: {KINDS}"))
        }
        None => {
            let path = folder.join(text);
            Ok(std::path::absolute(&path)
                .unwrap_or(path)
                .display()
                .to_string())
        }
        Some(("sftp" | "s3" | "rest", rest)) => {
            let authority = rest.split_once("//").map_or(rest, |it| it.1);
            let user = authority
                .split('/')
                .next()
                .and_then(|it| it.rsplit_once('@'));
            match user.is_some_and(|it| it.0.contains(':')) {
                true => Err(
                    "the repository's address has a password in it: put it into the `environment_file`".into(),
                ),
                false => Ok(text.to_owned()),
            }
        }
        Some(_) => Err(format!("this kind of repository is unknown: {KINDS}")),
    }
}

fn read_retention(keys: &mut Keys<'_, '_, '_>, inherited: Option<Retention>) -> Retention {
    let otherwise = inherited.unwrap_or(Retention {
        last: 3,
        daily: 7,
        weekly: 4,
        monthly: 6,
    });
    let mut count = |key, least, otherwise| {
        let found = keys.number(key, least..=KEEP_MAX, &format!("{key} = 7"));
        found.map_or(otherwise, |it| it.value)
    };
    Retention {
        last: count("keep_last", 1, otherwise.last),
        daily: count("keep_daily", 0, otherwise.daily),
        weekly: count("keep_weekly", 0, otherwise.weekly),
        monthly: count("keep_monthly", 0, otherwise.monthly),
    }
}

fn read_trial(keys: &mut Keys<'_, '_, '_>, inherited: Option<&TrialPolicy>) -> TrialPolicy {
    let otherwise = inherited.cloned().unwrap_or_default();
    let interval = keys.parsed("trial", "trial = \"weekly\"", |text| match text {
        "daily" => Ok(Some(seconds(DAY))),
        "weekly" => Ok(Some(seconds(7 * DAY))),
        "monthly" => Ok(Some(seconds(30 * DAY))),
        "never" => Ok(None),
        _ => Err(format!(
            "{text:?} does not say how often a restore is tried: write \"daily\", \"weekly\", \"monthly\" or \"never\""
        )),
    });
    let line = keys.parsed("trial_line", "trial_line = \"login:\"", |text| {
        match (1..=TRIAL_LINE_BYTES).contains(&text.trim().len()) {
            true => Ok(text.to_owned()),
            false => Err(format!(
                "`trial_line` is empty or too long: give up to {TRIAL_LINE_BYTES} bytes that the guest prints when it is up"
            )),
        }
    });
    let example = "trial_timeout = \"10m\"";
    let timeout = keys.amount("trial_timeout", Unit::SECONDS, 1..=DAY, example);
    TrialPolicy {
        interval: interval.map_or(otherwise.interval, |it| it.value),
        line: line.map_or(otherwise.line, |it| it.value),
        timeout: timeout.map_or(otherwise.timeout, |it| seconds(it.value)),
        needs_network: keys.is_true("trial_needs_network", otherwise.needs_network),
    }
}

fn seconds(count: u32) -> Duration {
    Duration::from_secs(count.into())
}
