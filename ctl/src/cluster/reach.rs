//! Which cluster is meant, and how it is reached: its description, its key, and whether its boards are in a lab.

use std::net::{Ipv4Addr, SocketAddrV4};
use std::path::PathBuf;

use cluster_proto::ids::BoardId;
use cluster_proto::manifest::{Board, MAX_BOARDS};
use cluster_proto::service::ServiceMessage;
use hearth_common::report::{Answer, Failure};
use hearth_common::source::Source;
use hearth_common::wire::{PORT, UdpWire, Wire};
use hearth_lab as lab;
use hearth_pack::{self as pack, Outline, secret};

use super::known::ClusterConfig;
use super::session::{ClusterView, Session};

/// The options that every command has that speaks with a cluster.
#[derive(clap::Args, Clone, Debug)]
#[command(next_help_heading = "Which cluster")]
pub struct Target {
    /// The cluster's description.
    #[arg(
        long,
        value_name = "FILE",
        env = "HEARTH_CLUSTER",
        default_value = "cluster.toml"
    )]
    pub cluster: PathBuf,
    /// The cluster's key; otherwise what the description says, or cluster.key beside it.
    #[arg(long, value_name = "FILE")]
    pub key: Option<PathBuf>,
    /// The lab whose boards they are; otherwise the one lab that is up with these boards, or this machine's network.
    #[arg(long, value_name = "LAB", env = "HEARTH_LAB")]
    pub lab: Option<String>,
    /// Where a board or witness is, if not at the address in the description; may be given several times.
    #[arg(long = "at", value_name = "BOARD=ADDRESS[:PORT]", value_parser = parse_board_address)]
    pub at: Vec<(String, SocketAddrV4)>,
}

/// `BOARD=ADDRESS`, perhaps with a port.
fn parse_board_address(text: &str) -> Result<(String, SocketAddrV4), String> {
    let parts = text.split_once('=').and_then(|(board, address)| {
        let whole = address.parse().ok();
        let bare = || Some(SocketAddrV4::new(address.parse::<Ipv4Addr>().ok()?, PORT));
        Some((board.to_string(), whole.or_else(bare)?))
    });
    parts.ok_or_else(|| "write it like this: alpha=10.7.0.1, or alpha=10.7.0.1:7266".to_string())
}

impl Target {
    fn outline(&self) -> Result<Outline, Failure> {
        let path = &self.cluster;
        let text = hearth_common::source::read(path).map_err(|error| {
            Failure::Trouble(format!(
                "cannot read the cluster's description {}: {error}; --cluster or HEARTH_CLUSTER names it",
                path.display()
            ))
        })?;
        let source = Source {
            path: path.clone(),
            text,
        };
        pack::outline(&source).map_err(|problems| Failure::Mistakes(source, problems))
    }

    /// Checks that the configuration is not that of a lone board, which has no cluster state to hold a `kind`.
    ///
    /// # Errors
    /// It is, or it cannot be read.
    pub fn require_several_boards(&self, kind: &str) -> Result<(), Failure> {
        if self.outline()?.used().count() > 1 {
            return Ok(());
        }
        Err(Failure::Trouble(format!(
            "a {kind} needs a cluster of several boards: add a second [[board]] to {}",
            self.cluster.display()
        )))
    }

    /// Reads description and key.
    ///
    /// # Errors
    /// What is wrong with them.
    pub fn config(&self) -> Result<ClusterConfig, Failure> {
        let (path, outline) = (&self.cluster, self.outline()?);
        let key_file = pack::key_path(path, self.key.as_deref(), outline.key.as_deref());
        let secret = secret::read(&key_file)?.ok_or_else(|| {
            Failure::Trouble(format!(
                "the cluster's key {} is not there: `hearth pack` makes it; if boards were packed elsewhere, bring it from there (--key names it)",
                key_file.display()
            ))
        })?;
        let addresses = self.addresses(&outline).map_err(Failure::Trouble)?;
        Ok(ClusterConfig {
            key: secret.key,
            former_key: secret::read_former(&key_file)?,
            key_file,
            addresses,
            outline,
        })
    }

    fn addresses(&self, outline: &Outline) -> Result<Vec<Option<SocketAddrV4>>, String> {
        let own = |board: &Board| {
            board
                .address
                .map(|place| SocketAddrV4::new(place.address(), PORT))
        };
        let mut addresses: Vec<_> = outline.boards.iter().map(own).collect();
        for (name, address) in &self.at {
            let at = outline.find(name).ok_or_else(|| outline.no_board(name))?;
            addresses[at.at()] = Some(*address);
        }
        Ok(addresses)
    }

    /// Begins to speak with the cluster.
    ///
    /// # Errors
    /// What is wrong with its description, or that there is no way to its boards.
    pub fn connect(&self) -> Result<Session, Failure> {
        let config = self.config()?;
        if config.addresses.iter().all(Option::is_none) {
            return Err(Failure::Trouble(format!(
                "no board of cluster {} has an address: give them `address` in {}, or name one with --at",
                config.outline.cluster,
                self.cluster.display()
            )));
        }
        let lab = self.lab_of(&config.outline).map_err(Failure::Trouble)?;
        let mut client = begin(&config, &config.key, lab.clone())?;
        if let Some(former) = config.former_key {
            // Boards drop it a moment after the last one was packed anew. Only one that was started from an old package
            // has nothing else then.
            let all = config.addresses.iter().flatten().count();
            let answering = client.answering()?;
            if answering < all {
                let mut under_former = begin(&config, &former, lab)?;
                if under_former.answering()? > answering {
                    return Ok(under_former);
                }
            }
        }
        Ok(client)
    }

    /// Reads the cluster state without `cluster.lock`, which holds the boards' numbers. A board answers only to its own
    /// number, so one address after another is greeted under all of them.
    ///
    /// # Errors
    /// Those of [`Target::connect`], and that nobody answers.
    pub fn view_without_lock(&self) -> Result<ClusterView, Failure> {
        let mut config = self.config()?;
        let lab = self.lab_of(&config.outline).map_err(Failure::Trouble)?;
        let addresses = config
            .outline
            .boards
            .iter()
            .cloned()
            .zip(config.addresses.clone());
        let boards: Vec<_> = addresses
            .filter_map(|(board, at)| Some((board, at?)))
            .collect();
        let keys = [Some(config.key), config.former_key];
        for (board, address) in boards {
            config.outline.boards = vec![board; MAX_BOARDS];
            for key in keys.iter().flatten() {
                config.addresses = vec![Some(address); MAX_BOARDS];
                if let Some(number) = number_of(&mut begin(&config, key, lab.clone())?)? {
                    config.addresses.fill(None);
                    config.addresses[number.at()] = Some(address);
                    return begin(&config, key, lab)?.view();
                }
            }
        }
        // This says who was asked.
        self.connect()?.view()
    }

    /// While the cluster's key is changed, the boards and witnesses that do not answer under the new one; nothing if it
    /// is not.
    ///
    /// # Errors
    /// Those of [`Target::connect`].
    pub fn without_new_key(&self) -> Result<Option<Vec<String>>, Failure> {
        let config = self.config()?;
        if config.former_key.is_none() {
            return Ok(None);
        }
        let lab = self.lab_of(&config.outline).map_err(Failure::Trouble)?;
        let mut client = begin(&config, &config.key, lab)?;
        let mut silent = Vec::new();
        for board in config.outline.used() {
            let name = board.name.as_str();
            if client.peers(client.board(name)?)?.is_none() {
                silent.push(name.to_string());
            }
        }
        Ok(Some(silent))
    }

    /// Gives an order to the cluster. Its answer names the lab, so that nobody takes one for real boards.
    ///
    /// # Errors
    /// Those of [`Target::connect`], and the order's.
    pub fn order(
        &self,
        order: impl FnOnce(&mut Session) -> Result<Answer, Failure>,
    ) -> Result<Answer, Failure> {
        let mut client = self.connect()?;
        refuse_wrong_numbers(&mut client)?;
        let answer = order(&mut client);
        let Some(lab) = &client.lab else {
            return answer;
        };
        match answer {
            Ok(answer) => Ok(answer.in_lab(lab)),
            Err(Failure::Found(answer)) => Err(Failure::Found(answer.in_lab(lab))),
            other => other,
        }
    }

    /// The lab in which the cluster is: the one that is named, or the only one that has its boards. Who says where
    /// boards are means no lab.
    ///
    /// # Errors
    /// There are several.
    pub fn lab_of(&self, outline: &Outline) -> Result<Option<String>, String> {
        if self.lab.is_some() || !self.at.is_empty() {
            return Ok(self.lab.clone());
        }
        // A lab runs witnesses like boards.
        let names = outline.used().map(|board| board.name.to_string());
        let mut own: Vec<_> = names.collect();
        own.sort();
        let has_them = |lab: &String| {
            lab::boards(lab).is_ok_and(|mut boards| {
                boards.sort();
                boards == own
            })
        };
        let labs = lab::labs().unwrap_or_default();
        let mut labs: Vec<_> = labs.into_iter().filter(has_them).collect();
        if labs.len() > 1 {
            return Err(format!(
                "several labs have these boards: choose one with --lab: {}",
                labs.join(", ")
            ));
        }
        Ok(labs.pop())
    }
}

/// The number under which the one board of a session answers, if it does.
fn number_of(client: &mut Session) -> Result<Option<BoardId>, Failure> {
    client.answering()?;
    for number in (0..).map(BoardId).take(MAX_BOARDS) {
        if client.send(number, &ServiceMessage::AskTime {})? {
            return Ok(Some(number));
        }
    }
    Ok(None)
}

/// Without a lock, boards are numbered as they are written. If the cluster numbers them otherwise, a command for one
/// board would reach another.
fn refuse_wrong_numbers(client: &mut Session) -> Result<(), Failure> {
    // If nobody answers, the command will say so.
    let view = client.outline.lock.boards.is_empty().then(|| client.view());
    let Some(Ok(view)) = view else {
        return Ok(());
    };
    let mut boards = view.state.boards();
    match boards.find(|(number, it)| {
        client
            .outline
            .find(&it.name)
            .is_some_and(|it| it != *number)
    }) {
        None => Ok(()),
        Some((_, board)) => Err(Failure::Trouble(format!(
            "cluster.lock is missing, and without it {} would be taken for another board. Put it back, or have `hearth apply --dry-run` rebuild it",
            board.name
        ))),
    }
}

/// Begins to speak with a cluster under one of its keys.
fn begin(config: &ClusterConfig, key: &[u8; 32], lab: Option<String>) -> Result<Session, Failure> {
    let wire = wire(lab.as_deref()).map_err(Failure::Trouble)?;
    Session::new(config, key, lab, wire).map_err(Failure::Trouble)
}

/// The way to the boards: a lab's network, or this machine's.
fn wire(lab: Option<&str>) -> Result<Box<dyn Wire>, String> {
    if let Some(lab) = lab {
        let wire = lab::LabWire::connect(lab, lab::Ask::default())?;
        return Ok(Box::new(wire));
    }
    let wire = UdpWire::open().map_err(|error| format!("cannot open a socket: {error}"))?;
    Ok(Box::new(wire))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn places_are_read() {
        let alpha = |address: &str| Ok(("alpha".to_string(), address.parse().unwrap()));
        assert_eq!(
            parse_board_address("alpha=10.7.0.1"),
            alpha("10.7.0.1:7266")
        );
        assert_eq!(parse_board_address("alpha=10.7.0.1:9"), alpha("10.7.0.1:9"));
        assert!(parse_board_address("alpha").is_err() && parse_board_address("alpha=b").is_err());
    }
}
