//! What was seen from outside during a drill, line by line.

use std::collections::HashSet;
use std::fmt;
use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Write};
use std::path::Path;

use lab_clock::instant;
use serde::{Deserialize, Serialize};

/// A moment: microseconds after the Unix epoch, by the lab's clock.
pub type Timestamp = u64;

/// The board of which the lab says that it `does` this.
pub(super) fn board_that<'a>(what: &'a str, does: &str) -> Option<&'a str> {
    let board = what.strip_prefix("board ")?.strip_suffix(does)?;
    Some(board.trim_end())
}

/// This moment.
pub fn now() -> Timestamp {
    // 584,000 years fit.
    instant::since_epoch().as_micros() as u64
}

/// Something that was seen.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// When.
    pub at: Timestamp,
    /// What.
    #[serde(flatten)]
    pub what: Observation,
}

/// What can be seen.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "seen", rename_all = "kebab-case")]
pub enum Observation {
    /// The client asked the guest's service.
    Asked {
        /// With this number.
        number: u64,
    },
    /// The service answered.
    Answered {
        /// The question's number.
        number: u64,
        /// The identity that the guest has drawn when it booted.
        boot: String,
        /// How many questions it has answered since then.
        counter: u64,
    },
    /// TCP clients hold their connections open. From now on each question is asked on a new connection.
    Holding {
        /// How many.
        connections: usize,
    },
    /// A new connection got no answer to its question.
    Failed {
        /// The question's number.
        number: u64,
        /// Why.
        error: ConnectionError,
    },
    /// A held connection broke.
    Broke {
        /// The identity of its back end.
        boot: String,
        /// How.
        error: ConnectionError,
    },
    /// A held connection still worked at the end.
    Survived {
        /// The identity of its back end.
        boot: String,
        /// Its longest wait for an answer.
        longest_wait_us: u64,
    },
    /// What a board said of the cluster.
    View(View),
    /// A frame from the guest's card came from another link than the one before it.
    Frame {
        /// The link.
        link: String,
        /// The question that it answers, if it is an answer of the service.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        answers: Option<u64>,
    },
    /// A board said a line of its own.
    Said {
        /// Which board.
        board: String,
        /// What.
        line: String,
    },
    /// What happened to the lab: faults, kills, starts.
    Lab {
        /// What.
        what: String,
    },
}

/// How a TCP connection failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ConnectionError {
    /// Its SYN was answered with a reset.
    Refused,
    /// It was reset or closed later.
    Reset,
    /// Its SYN or its question was not answered in time.
    Timeout,
    /// The answer was malformed, to another question, or from another back end than before.
    WrongAnswer,
}

/// The cluster as the cluster state has it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct View {
    /// Who leads, by name.
    pub leader: Option<String>,
    /// In which term.
    pub term: u64,
    /// Who owns the guest or announces the service, by name.
    pub owner: Option<String>,
    /// How far the owner is: unowned, starting, running, leaving.
    pub phase: String,
    /// In which history the cluster is: another one after it was founded again.
    pub era: u64,
    /// The guest's ownership epoch.
    pub epoch: u64,
    /// Boards that are in.
    pub members: Vec<String>,
    /// The service's healthy back ends; `None` for a guest.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub healthy: Option<usize>,
}

impl fmt::Display for View {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.members.is_empty() {
            return f.write_str("waiting for the boards to form a cluster");
        }
        match (&self.owner, self.healthy) {
            (None, None) => write!(f, "the guest is not running"),
            (None, Some(_)) => write!(f, "no board announces the service"),
            (Some(board), None) => write!(
                f,
                "the guest is {} on {board}",
                self.phase.replace("leaving", "stopping")
            ),
            (Some(board), Some(healthy)) => write!(
                f,
                "{board} announces the service (healthy back ends: {healthy})"
            ),
        }?;
        let leader = self.leader.as_deref().unwrap_or("none");
        write!(f, "; leader: {leader}; boards: {}", self.members.join(", "))
    }
}

impl Record {
    /// Appends it to a trace as one line.
    pub fn write_to(&self, trace: &mut impl Write) -> io::Result<()> {
        serde_json::to_writer(&mut *trace, self)?;
        trace.write_all(b"\n")
    }
}

/// Counts a guest's boots in a file of records that grows.
#[derive(Debug)]
pub struct Boots {
    records: BufReader<File>,
    /// What has come of a line that is not whole yet.
    line: String,
    identities: HashSet<String>,
}

impl Boots {
    /// Begins with what is in the file.
    ///
    /// # Errors
    /// What the system says.
    pub fn open(path: &Path) -> Result<Self, String> {
        let records = File::open(path)
            .map_err(|error| format!("nothing is watched: {}: {error}", path.display()))?;
        Ok(Self {
            records: BufReader::new(records),
            line: String::new(),
            identities: HashSet::new(),
        })
    }

    /// How many boots have given an answer, with those that have come since the last look.
    ///
    /// # Errors
    /// What the system says, or that a line is no record.
    pub fn count(&mut self) -> Result<usize, String> {
        let trouble = |error: &dyn std::fmt::Display| format!("cannot read what is seen: {error}");
        while self
            .records
            .read_line(&mut self.line)
            .map_err(|error| trouble(&error))?
            > 0
            && self.line.ends_with('\n')
        {
            let record: Record =
                serde_json::from_str(&self.line).map_err(|error| trouble(&error))?;
            if let Observation::Answered { boot, .. } = record.what {
                self.identities.insert(boot);
            }
            self.line.clear();
        }
        Ok(self.seen())
    }

    /// How many had given one at the last look.
    pub fn seen(&self) -> usize {
        self.identities.len()
    }
}

/// Reads all records of a file, in the order of their moments.
///
/// # Errors
/// What the system says, or which line is none.
pub fn read(path: &Path) -> Result<Vec<Record>, String> {
    let trouble = |error: io::Error| format!("cannot read {}: {error}", path.display());
    let mut records = Vec::new();
    let file = BufReader::new(File::open(path).map_err(trouble)?);
    for (number, line) in file.lines().enumerate() {
        let line = line.map_err(trouble)?;
        let record: Record = serde_json::from_str(&line)
            .map_err(|error| format!("{}, line {}: {error}", path.display(), number + 1))?;
        records.push(record);
    }
    records.sort_by_key(|record| record.at);
    Ok(records)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_view_says_where_the_guest_is_once_the_cluster_has_formed() {
        assert_eq!(
            View::default().to_string(),
            "waiting for the boards to form a cluster"
        );
        let view = View {
            leader: Some("alpha".into()),
            owner: Some("beta".into()),
            phase: "running".into(),
            members: vec!["alpha".into(), "beta".into()],
            ..View::default()
        };
        assert_eq!(
            view.to_string(),
            "the guest is running on beta; leader: alpha; boards: alpha, beta"
        );
    }

    #[test]
    fn boots_are_counted_while_the_trace_grows() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("trace");
        assert!(Boots::open(&path).is_err());
        let mut file = File::create(&path).unwrap();
        let mut boots = Boots::open(&path).unwrap();
        assert_eq!(boots.count(), Ok(0));
        let mut write = |text: &str| file.write_all(text.as_bytes()).unwrap();
        let answer = |boot: &str| {
            let record = Record {
                at: 1,
                what: Observation::Answered {
                    number: 1,
                    boot: boot.into(),
                    counter: 1,
                },
            };
            format!("{}\n", serde_json::to_string(&record).unwrap())
        };
        write(&answer("one"));
        write(&answer("one"));
        assert_eq!(boots.count(), Ok(1));
        // Half a line is none yet.
        let line = answer("two");
        write(&line[..20]);
        assert_eq!(boots.count(), Ok(1));
        write(&line[20..]);
        write(&answer("one"));
        assert_eq!((boots.count(), boots.seen()), (Ok(2), 2));
        write("no record\n");
        assert!(boots.count().is_err());
    }
}
