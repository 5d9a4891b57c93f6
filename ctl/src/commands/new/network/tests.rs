use std::cell::RefCell;

use clap::{Args as _, FromArgMatches as _};
use serde_json::{Value, json};

use super::*;

const ROUTER: Ipv4Addr = Ipv4Addr::new(192, 168, 1, 1);
const BOARD: Ipv4Addr = Ipv4Addr::new(192, 168, 1, 225);
const PUBLIC: Ipv4Addr = Ipv4Addr::new(203, 0, 113, 123);

/// A machine at 192.168.1.7, unless `is_away`. Its VPN carries 10.0.0.0/8 and 100.0.0.0/8.
pub struct FakeMachine {
    gateways: Vec<Ipv4Addr>,
    name_servers: &'static str,
    is_away: bool,
    router_serves_time: bool,
    resolves_to: Option<Ipv4Addr>,
    /// The hosts and names that it was made to ask about.
    sent: RefCell<Vec<String>>,
}

/// A machine whose router resolves names, but does not serve the time.
pub fn at_home() -> FakeMachine {
    FakeMachine {
        gateways: vec![ROUTER],
        name_servers: "192.168.1.1",
        is_away: false,
        router_serves_time: false,
        resolves_to: Some(PUBLIC),
        sent: RefCell::default(),
    }
}

impl Machine for FakeMachine {
    fn gateways(&self) -> Vec<Ipv4Addr> {
        self.gateways.clone()
    }

    fn name_servers(&self) -> Vec<Ipv4Addr> {
        let words = self.name_servers.split_whitespace();
        words.map(|it| it.parse().unwrap()).collect()
    }

    fn address_towards(&self, host: Ipv4Addr) -> Option<Ipv4Addr> {
        match self.is_away || matches!(host.octets(), [10 | 100, ..]) {
            true => Some(Ipv4Addr::new(10, 8, 0, 2)),
            false => Some(Ipv4Addr::new(192, 168, 1, 7)),
        }
    }

    fn serves_time(&self, host: Ipv4Addr) -> bool {
        self.sent.borrow_mut().push(host.to_string());
        self.router_serves_time
    }

    fn resolve(&self, name: &str) -> Option<Ipv4Addr> {
        self.sent.borrow_mut().push(name.into());
        self.resolves_to
    }
}

fn subnet() -> Ipv4Net {
    Ipv4Net {
        address: BOARD,
        prefix: 24,
    }
}

fn choose(options: &str, machine: &FakeMachine) -> Result<Network, String> {
    let command = NetworkOptions::augment_args(clap::Command::new("new").no_binary_name(true));
    let matches = command.try_get_matches_from(options.split_whitespace());
    let options = NetworkOptions::from_arg_matches(&matches.map_err(|it| it.to_string())?).unwrap();
    options
        .choose(subnet(), &[BOARD], machine)
        .map_err(|it| it.to_string())
}

fn chosen(options: &str, machine: &FakeMachine) -> Value {
    json!(choose(options, machine).unwrap())
}

fn setting(addresses: &[&str], source: &str) -> Value {
    json!({"addresses": addresses, "source": source})
}

#[test]
fn router_that_serves_the_time_is_all_that_a_cluster_needs() {
    let machine = FakeMachine {
        router_serves_time: true,
        ..at_home()
    };
    let network = choose("", &machine).unwrap();
    assert_eq!(
        network.cluster_keys(),
        "gateway = \"192.168.1.1\"\ndns = [\"192.168.1.1\"]\nntp = \"192.168.1.1\"\n"
    );
    assert_eq!(network.board_keys(subnet()), "");
    assert_eq!(
        network.to_string(),
        "  gateway  192.168.1.1      this machine's default route\n  \
         dns      192.168.1.1      this machine's name servers\n  \
         ntp      192.168.1.1      the router, which answers NTP requests\n"
    );
    assert_eq!(machine.sent.take(), ["192.168.1.1"]);
}

#[test]
fn public_time_server_gives_the_boards_a_gateway() {
    let network = choose("", &at_home()).unwrap();
    assert_eq!(
        json!(network.ntp),
        setting(&["203.0.113.123"], "public_server")
    );
    assert_eq!(network.board_keys(subnet()), "gateway = \"192.168.1.1\"\n");
}

#[test]
fn time_server_is_left_out_without_honest_name_resolution() {
    for resolves_to in [
        None,
        Some(Ipv4Addr::UNSPECIFIED),
        Some(ROUTER),
        Some([198, 18, 0, 5].into()),
    ] {
        let network = choose(
            "",
            &FakeMachine {
                resolves_to,
                ..at_home()
            },
        )
        .unwrap();
        assert_eq!(json!(network.ntp), setting(&[], "unresolved"));
        assert!(!network.cluster_keys().contains("ntp"));
        assert!(
            network.to_string().contains("command with --ntp ADDRESS."),
            "{network}"
        );
        assert_eq!(network.board_keys(subnet()), "gateway = \"192.168.1.1\"\n");
    }
}

#[test]
fn gateway_of_another_interface_is_passed_over() {
    let gateways = vec![[10, 8, 0, 1].into(), ROUTER];
    let network = chosen(
        "",
        &FakeMachine {
            gateways,
            ..at_home()
        },
    );
    assert_eq!(
        network["gateway"],
        setting(&["192.168.1.1"], "default_route")
    );
}

#[test]
fn nothing_is_proposed_or_sent_without_a_router_in_the_subnet() {
    for (gateways, source) in [
        (vec![], "no_route"),
        (vec![[10, 8, 0, 1].into()], "no_route"),
        (vec![BOARD], "address_taken"),
    ] {
        let machine = FakeMachine {
            gateways,
            ..at_home()
        };
        let network = choose("", &machine).unwrap();
        assert_eq!(json!(network.gateway), setting(&[], source));
        assert_eq!(network.cluster_keys(), "");
        assert!(
            network
                .to_string()
                .contains("--gateway ADDRESS --dns ADDRESS --ntp ADDRESS"),
            "{network}"
        );
        assert!(machine.sent.take().is_empty());
    }
}

#[test]
fn router_of_another_subnet_is_named() {
    let machine = FakeMachine {
        gateways: vec![[192, 168, 178, 1].into()],
        ..at_home()
    };
    let answer = |options| choose(options, &machine).unwrap().to_string();
    assert!(answer("").contains("This machine's router is 192.168.178.1."));
    assert!(!answer("--gateway none").contains("192.168.178.1"));
}

#[test]
fn guests_get_only_name_servers_that_they_can_reach() {
    let dns = |name_servers| {
        chosen(
            "",
            &FakeMachine {
                name_servers,
                ..at_home()
            },
        )["dns"]
            .take()
    };
    assert_eq!(
        dns(
            "100.100.100.100 10.8.0.1 192.168.5.2 192.168.5.2 192.168.1.2 203.0.113.53 203.0.113.54"
        ),
        setting(&["192.168.5.2", "192.168.1.2", "203.0.113.53"], "resolver")
    );
    for useless in ["", "10.8.0.1"] {
        assert_eq!(dns(useless), setting(&["192.168.1.1"], "router"));
    }
}

#[test]
fn router_of_a_distant_network_is_not_asked_for_the_time() {
    let machine = FakeMachine {
        gateways: vec![[10, 8, 0, 1].into()],
        is_away: true,
        router_serves_time: true,
        ..at_home()
    };
    let network = chosen("--gateway 192.168.1.254", &machine);
    assert_eq!(network["ntp"]["source"], "public_server");
    assert_eq!(machine.sent.take(), [PUBLIC_TIME_SERVER]);
}

#[test]
fn options_replace_or_omit_each_proposal() {
    let machine = at_home();
    assert_eq!(
        chosen(
            "--gateway 192.168.1.254 --dns 192.168.1.2,192.168.1.3 --ntp 192.168.1.4",
            &machine
        ),
        json!({
            "gateway": setting(&["192.168.1.254"], "option"),
            "dns": setting(&["192.168.1.2", "192.168.1.3"], "option"),
            "ntp": setting(&["192.168.1.4"], "option"),
        })
    );
    assert_eq!(
        choose("--gateway none", &machine).unwrap().cluster_keys(),
        ""
    );
    let network = choose("--dns none --ntp none", &machine).unwrap();
    assert_eq!(network.cluster_keys(), "gateway = \"192.168.1.1\"\n");
    assert!(!network.to_string().contains("ADDRESS"), "{network}");
    assert!(machine.sent.take().is_empty());

    assert_eq!(
        chosen("--ntp time.example.org", &machine)["ntp"],
        setting(&["203.0.113.123"], "option")
    );
    assert_eq!(machine.sent.take(), ["time.example.org"]);
}

#[test]
fn unusable_options_are_refused_with_a_remedy() {
    let machine = FakeMachine {
        resolves_to: None,
        ..at_home()
    };
    for (options, expected) in [
        ("--gateway 10.0.0.1", "give your router's address"),
        ("--gateway 192.168.1.255", "give your router's address"),
        ("--gateway 192.168.1.225", "give your router's address"),
        ("--gateway router", "is not an IPv4 address"),
        ("--dns 127.0.0.53", "use one of your network"),
        ("--dns 192.0.2.1,192.0.2.2,192.0.2.3,192.0.2.4", "at most 3"),
        ("--gateway none --dns 192.0.2.1", "give --gateway"),
        ("--gateway none --ntp 192.0.2.1", "give --gateway"),
        ("--ntp 192.168.1", "is not an IPv4 address"),
        ("--ntp 2001:db8::1", "is not an IPv4 address"),
        ("--ntp time.example.org", "give the address"),
    ] {
        let error = choose(options, &machine).unwrap_err();
        assert!(error.contains(expected), "{options}: {error}");
    }
}
