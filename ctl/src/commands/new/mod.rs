//! `hearth new`: generates the configuration of a cluster of real boards.

mod cidr;
mod machine;
mod network;

use std::collections::BTreeSet;
use std::fmt::{self, Write as _};
use std::fs;
use std::io::{BufRead, IsTerminal as _, Write, stderr, stdin};
use std::net::Ipv4Addr;
use std::path::PathBuf;

use cluster_proto::manifest::Ipv4Net;
use cluster_proto::manifest::Name;
use hearth_client::{Client, Code, Error, Result, WithCode as _};
use hearth_common::plural::counted;
use hearth_common::report::EXIT_CODES;
use hearth_pack::{AddressMap, Claim};
use serde::Serialize;

use super::output::Output;
use super::quick;
use crate::render::Render;
use machine::{Machine as _, ThisMachine};
use network::{Network, NetworkOptions};

const ABOUT: &str = "\
Creates the folder NAME with the configuration of a cluster and a small web server as its guest. Each board and the \
guest need an address of their own in your network, outside of those that your router gives out. \
Hearth proposes free ones, and asks; without a terminal, give them all, or --yes.

If this machine's router is in the boards' subnet, the cluster gets that gateway, this machine's name servers, and a \
time server. To find one, Hearth asks the router for the time, and otherwise resolves the name of a public server. \
The answer says where each setting comes from. With `--gateway none`, nothing is proposed.";

/// The boards' names.
const BOARDS: [&str; 16] = [
    "alpha", "beta", "gamma", "delta", "epsilon", "zeta", "eta", "theta", "iota", "kappa",
    "lambda", "mu", "nu", "xi", "omicron", "pi",
];
/// The fewest boards that survive the loss of one without a witness.
const DEFAULT_BOARDS: u8 = 3;
/// Added to `[cluster]`, since any cluster may come to have a single board.
const CLUSTER_OF_ONE: &str = "standalone = false         # a single board is a cluster too, and `hearth board add` grows it\n";
/// Added to `[lab]`, so that a rehearsal feels like the real boards.
const PROFILE: &str =
    "profile = \"pi4\"            # links and SD cards as slow as a Raspberry Pi 4's\n";

/// Added to a configuration with two boards.
const WITNESS: &str = "\
[[witness]]                # the vote that decides when one of two boards is lost: run `hearth witness` on any machine
name = \"witness\"

";

/// Configure a cluster of real boards in a new folder.
#[derive(clap::Args)]
#[command(after_long_help = format!("{ABOUT}\n\n{EXIT_CODES}"))]
pub struct Arguments {
    /// The name of the cluster and of its folder.
    name: String,
    /// How many boards it has.
    #[arg(long, value_name = "N", default_value_t = DEFAULT_BOARDS)]
    #[arg(value_parser = clap::value_parser!(u8).range(1..=BOARDS.len() as i64))]
    boards: u8,
    /// A board's address with the length of its network's prefix, such as 192.168.1.241/24; once for each board.
    #[arg(long = "address", value_name = "ADDRESS/PREFIX", value_parser = cidr::parse)]
    addresses: Vec<Ipv4Net>,
    /// The web server's address.
    #[arg(long, value_name = "ADDRESS", value_parser = parse_guest_address)]
    guest_address: Option<Ipv4Addr>,
    #[command(flatten)]
    network: NetworkOptions,
    /// Accept the proposed addresses without asking.
    #[arg(short, long)]
    yes: bool,
}

fn parse_guest_address(text: &str) -> Result<Ipv4Addr, String> {
    match text.split_once('/') {
        Some((_, prefix)) => Err(format!(
            "leave out /{prefix}: the guest is in the boards' network"
        )),
        None => text
            .parse()
            .map_err(|_| "give an IPv4 address, such as 192.168.1.244".into()),
    }
}

/// The answer of `hearth new`.
#[derive(Serialize)]
struct Created {
    folder: PathBuf,
    boards: Vec<Ipv4Net>,
    guest: Ipv4Addr,
    network: Network,
    /// Where the first `up`, `flash` or `pack` creates the cluster key.
    key_file: PathBuf,
}

impl Render for Created {
    fn render(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let folder = self.folder.display();
        write!(
            f,
            "{folder}/{} describes the cluster.\n\n{}\n  cd {folder}\n  \
             hearth up                                  rehearses it on this machine, under QEMU\n  \
             hearth flash cluster.toml --all -o cards   makes an SD card for each Raspberry Pi 4\n\n\
             When the boards run, their page is at http://{}/\n\n\
             Either command creates {}. Keep that key in your password manager: you cannot control the cluster \
             without it.\nIf you set up backups, keep their password there too.",
            quick::CONFIGURATION,
            self.network,
            self.guest,
            self.key_file.display()
        )
    }
}

/// Asks for the missing addresses, and writes the configuration.
pub fn run(arguments: &Arguments) -> Result<Output> {
    let name = Name::new(&arguments.name)
        .map_err(|rule| Code::InvalidRequest.error(format!("{}: {rule}", arguments.name)))?;
    let folder = PathBuf::from(name.as_str());
    if folder.exists() {
        return Err(Code::AlreadyExists.error(format!(
            "there is a {} here already: choose another name, or delete it",
            folder.display()
        )));
    }
    // Fail before the user has answered questions in vain.
    quick::guest()?;
    if arguments.addresses.len() > arguments.boards.into() {
        return Err(Code::InvalidRequest.error(format!(
            "there are too many addresses for {}: --boards says how many",
            counted(arguments.boards, "board")
        )));
    }
    let first = arguments.addresses.first().copied();
    let own = first.or_else(|| cidr::own(&ThisMachine.gateways()));
    let mut prompt = AddressPrompt {
        given: arguments
            .addresses
            .iter()
            .map(|it| it.address)
            .chain(arguments.guest_address)
            .collect(),
        proposals: arguments.proposals(own),
        own,
        is_silent: arguments.yes,
    };
    if !arguments.yes && !stdin().is_terminal() && arguments.needs_addresses() {
        return Err(Code::ConfirmationRequired.error(
            "cannot ask without a terminal: give each board's --address and the \
             --guest-address, or --yes to take free ones",
        ));
    }
    let answers = &mut stdin().lock();
    let mut boards = arguments.addresses.clone();
    for board in &BOARDS[boards.len()..arguments.boards.into()] {
        boards.push(prompt.ask(&format!("address of board {board}"), answers, &mut stderr())?);
    }
    let whose = "address of the web server";
    let guest = match arguments.guest_address {
        Some(address) => address,
        None => prompt.ask(whose, answers, &mut stderr())?.address,
    };
    check_addresses(&boards, guest)?;
    let taken: Vec<_> = boards.iter().map(|it| it.address).chain([guest]).collect();
    let network = arguments.network.choose(boards[0], &taken, &ThisMachine)?;
    fs::create_dir(&folder).map_err(|error| Error::file("make", &folder, error))?;
    quick::write(
        &folder,
        &configuration(name.as_str(), &boards, guest, &network),
    )
    .inspect_err(|_| drop(fs::remove_dir(&folder)))?;
    Ok(Output::of(&Created {
        key_file: folder.join(hearth_pack::secret::KEY_FILE),
        folder,
        boards,
        guest,
        network,
    }))
}

impl Arguments {
    /// Free addresses in the network of `own`, the next one last. The network is probed only if addresses are needed.
    fn proposals(&self, own: Option<Ipv4Net>) -> Vec<Ipv4Addr> {
        own.filter(|_| self.needs_addresses())
            .map_or_else(Vec::new, cidr::free)
    }

    fn needs_addresses(&self) -> bool {
        self.addresses.len() < self.boards.into() || self.guest_address.is_none()
    }
}

/// The address of a further board in the network of the cluster's first: the `given` one, or else a free one, about
/// which the user is asked unless `is_silent`.
pub(super) fn address_for(
    client: &mut Client,
    board: &str,
    given: Option<&str>,
    is_silent: bool,
) -> Result<String> {
    let first = client.outline.used().find_map(|it| it.address);
    let own = first.map(|it| it.net());
    if let Some(given) = given {
        let cidr = cidr::parse(given).or_else(|_| cidr::parse_in_network(given, own));
        return cidr.map(|it| it.to_string()).code(Code::InvalidRequest);
    }
    if !is_silent && !stdin().is_terminal() {
        return Err(Code::ConfirmationRequired
            .error("cannot ask without a terminal: give --address, or --yes to take a free one"));
    }
    let state = client.view()?.state;
    let taken = AddressMap::of(&client.outline.boards, &state);
    let mut proposals = match (own, client.network_name()) {
        (None, _) => Vec::new(),
        (Some(own), None) => cidr::free(own),
        // A lab's network is not this machine's.
        (Some(own), Some(_)) => cidr::following(own).collect(),
    };
    let claim = |it: &Ipv4Addr| {
        Claim::guest(
            board,
            &client
                .outline
                .nic_address(*it, own.map_or(0, |it| it.prefix)),
            None,
        )
    };
    proposals.retain(|it| taken.check(&claim(it)).is_ok());
    let mut prompt = AddressPrompt {
        given: BTreeSet::new(),
        proposals,
        own,
        is_silent,
    };
    let cidr = prompt.ask(
        &format!("address of board {board}"),
        &mut stdin().lock(),
        &mut stderr(),
    )?;
    Ok(cidr.to_string())
}

/// Asks the user for addresses.
struct AddressPrompt {
    given: BTreeSet<Ipv4Addr>,
    /// Free addresses, the next one last.
    proposals: Vec<Ipv4Addr>,
    /// Some address in the boards' network.
    own: Option<Ipv4Net>,
    is_silent: bool,
}

impl AddressPrompt {
    /// Asks until the answer is an address.
    fn ask(
        &mut self,
        whose: &str,
        answers: &mut impl BufRead,
        out: &mut impl Write,
    ) -> Result<Ipv4Net> {
        let proposal = self.proposals.iter().rfind(|it| !self.given.contains(it));
        let proposal = proposal
            .zip(self.own)
            .map(|(&address, own)| Ipv4Net { address, ..own });
        if self.is_silent {
            let why = match self.own {
                Some(_) => "no free address was found in this machine's network: give --address",
                None => "this machine has no network to take addresses from: give --address",
            };
            let cidr = proposal.ok_or_else(|| Code::NotFound.error(why))?;
            self.given.insert(cidr.address);
            return Ok(cidr);
        }
        loop {
            // Standard error may be closed.
            let _ = match proposal {
                Some(cidr) => write!(out, "{whose} [{cidr}]: "),
                None => write!(out, "{whose}, such as 192.168.1.241/24: "),
            };
            let mut answer = String::new();
            let read = answers.read_line(&mut answer);
            if !matches!(read, Ok(1..)) {
                return Err(Code::ConfirmationRequired.error("no answer: nothing was made"));
            }
            let cidr = match (answer.trim(), proposal) {
                ("", Some(cidr)) => Ok(cidr),
                (text, _) => cidr::parse_in_network(text, self.own),
            };
            match cidr {
                Ok(cidr) if self.given.contains(&cidr.address) => {
                    drop(writeln!(out, "  {} is already taken", cidr.address));
                }
                Ok(cidr) => {
                    self.given.insert(cidr.address);
                    self.own = self.own.or(Some(cidr));
                    return Ok(cidr);
                }
                Err(why) => drop(writeln!(out, "  {why}")),
            }
        }
    }
}

/// Checks that all addresses are distinct and in one network, so that they can reach each other.
fn check_addresses(boards: &[Ipv4Net], guest: Ipv4Addr) -> Result<()> {
    let all: BTreeSet<_> = boards.iter().map(|it| it.address).chain([guest]).collect();
    if all.len() <= boards.len() {
        return Err(Code::InvalidRequest
            .error("each board and the web server need an address of their own"));
    }
    let first = boards[0];
    let outside = all.iter().find(|address| !first.contains(**address));
    outside.map_or(Ok(()), |address| {
        Err(Code::InvalidRequest.error(format!("{address} is not in the network of {first}")))
    })
}

/// The quick start's configuration, with this name, these addresses and this network.
fn configuration(name: &str, boards: &[Ipv4Net], guest: Ipv4Addr, network: &Network) -> String {
    let (head, rest) = quick::FIRST.split_once("[[board]]").expect("it has boards");
    let (_, rest) = rest.split_once("[[guest]]").expect("and a guest");
    let mut text = head.replace(&format!("\"{}\"", quick::NAME), &format!("\"{name}\""));
    text.insert_str(text.len() - 1, CLUSTER_OF_ONE);
    text.insert_str(text.len() - 1, &network.cluster_keys());
    let route = network.board_keys(boards[0]);
    for (board, cidr) in BOARDS.iter().zip(boards) {
        let _ = write!(
            text,
            "[[board]]\nname = \"{board}\"\naddress = \"{cidr}\"\n{route}\n"
        );
    }
    if boards.len() == 2 {
        text += WITNESS;
    }
    let own = Ipv4Net {
        address: guest,
        ..boards[0]
    };
    text + "[[guest]]"
        + &rest
            .replace("[lab]\n", &format!("[lab]\n{PROFILE}"))
            .replace("10.7.0.11/24", &own.to_string())
            .replace("10.7.0.11:", &format!("{guest}:"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cidr(text: &str) -> Ipv4Net {
        cidr::parse(text).unwrap()
    }

    fn proposed(subnet: Ipv4Net) -> Network {
        let options = NetworkOptions::default();
        options
            .choose(subnet, &[], &network::tests::at_home())
            .unwrap()
    }

    #[test]
    fn the_first_clusters_description_comes_out_again() {
        let boards = ["10.7.0.1/24", "10.7.0.2/24", "10.7.0.3/24"].map(cidr);
        let text = configuration(
            quick::NAME,
            &boards,
            Ipv4Addr::new(10, 7, 0, 11),
            &proposed(boards[0]),
        );
        assert_eq!(
            text.replace(CLUSTER_OF_ONE, "").replace(PROFILE, ""),
            quick::FIRST
        );
        assert!(text.contains(CLUSTER_OF_ONE) && text.contains(PROFILE));
    }

    #[test]
    fn proposed_network_is_packed_without_an_edit() {
        let boards = ["192.168.1.225/24", "192.168.1.226/24"].map(cidr);
        let text = configuration(
            "home",
            &boards,
            Ipv4Addr::new(192, 168, 1, 228),
            &proposed(boards[0]),
        );
        let folder = tempfile::tempdir().unwrap();
        let cluster = folder.path().join(quick::CONFIGURATION);
        fs::write(&cluster, &text).unwrap();
        fs::write(folder.path().join("web.img"), [1; 64]).unwrap();
        let packed = hearth_pack::run(&hearth_pack::Arguments {
            cluster,
            output: folder.path().join("beta.cpio"),
            board: Some("beta".into()),
            key: None,
        });
        assert!(packed.is_ok(), "{text}");
        assert!(
            text.contains("ntp = \"203.0.113.123\"\n\n[[board]]"),
            "{text}"
        );
        assert_eq!(
            text.matches("/24\"\ngateway = \"192.168.1.1\"\n").count(),
            boards.len()
        );
    }

    #[test]
    fn guest_address_with_a_prefix_is_refused_with_a_remedy() {
        assert_eq!(parse_guest_address("10.7.0.11"), Ok([10, 7, 0, 11].into()));
        let error = parse_guest_address("10.7.0.11/24").unwrap_err();
        assert!(error.starts_with("leave out /24"), "{error}");
    }

    #[test]
    fn no_network_is_asked_where_all_addresses_are_given() {
        let own = cidr("127.7.0.1/24");
        let given = Arguments {
            name: "home".into(),
            boards: 1,
            addresses: vec![own],
            guest_address: Some(Ipv4Addr::new(127, 7, 0, 11)),
            network: NetworkOptions::default(),
            yes: false,
        };
        assert_eq!(given.proposals(Some(own)), [Ipv4Addr::LOCALHOST; 0]);
    }

    #[test]
    fn it_asks_until_the_answer_is_a_free_address_of_the_network() {
        let own = cidr("192.168.1.7/24");
        let mut prompt = AddressPrompt {
            given: [own.address].into(),
            proposals: vec![
                Ipv4Addr::new(192, 168, 1, 242),
                Ipv4Addr::new(192, 168, 1, 241),
            ],
            own: Some(own),
            is_silent: false,
        };
        let mut output = Vec::new();
        let mut ask = |answers: &str| {
            let place = prompt.ask(
                "address of board alpha",
                &mut answers.as_bytes(),
                &mut output,
            );
            place.map(|it| it.to_string()).map_err(|_| ())
        };
        // The proposal, then typed addresses with and without a prefix, then invalid ones until the input ends.
        assert_eq!(ask("\n").unwrap(), "192.168.1.241/24");
        assert_eq!(
            ask("what?\n192.168.1.7\n10.0.0.1\n192.168.1.9\n").unwrap(),
            "192.168.1.9/24"
        );
        assert_eq!(ask("192.168.1.10/24\n").unwrap(), "192.168.1.10/24");
        assert_eq!(ask("\n").unwrap(), "192.168.1.242/24");
        assert!(ask("192.168.1.242\n").is_err());
        let output = String::from_utf8(output).unwrap();
        assert!(
            output.contains("address of board alpha [192.168.1.241/24]: "),
            "{output}"
        );
        assert!(
            output.contains("10.0.0.1 is not in the network"),
            "{output}"
        );
    }
}
