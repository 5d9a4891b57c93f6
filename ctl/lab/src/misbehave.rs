//! `hearth lab faults` and `heal`: which links misbehave, and how.

use clap::Args;

use super::protocol::{Change, Request};
use super::switch::faults::{Mtu, Probability, Rate, Span};
use super::switch::{Direction, Segment};

/// A link, or one direction of it.
#[derive(Args)]
pub struct Link {
    /// A board's link, `BOARD.link` for that of its second NIC, or `lab` for that of the lab's clients; all links
    /// unless given.
    pub link: Option<String>,
    /// Only what the board sends.
    #[arg(long, conflicts_with = "to")]
    from: bool,
    /// Only what the board receives.
    #[arg(long)]
    to: bool,
    /// Only links of the boards' network, or of the cluster's own link.
    #[arg(long, conflicts_with = "link")]
    pub switch: Option<Segment>,
}

impl Link {
    /// The direction; none: both.
    pub fn direction(&self) -> Option<Direction> {
        match (self.from, self.to) {
            (true, _) => Some(Direction::From),
            (_, true) => Some(Direction::To),
            _ => None,
        }
    }
}

/// Inject faults into links. Faults that are not given stay as they are.
///
/// Each direction of each link has its own random sequence, so the same seed (`up --seed`) and frames give the same
/// faults. Without --from or --to both directions change, without a link all links.
#[derive(Args)]
pub struct Faults {
    #[command(flatten)]
    link: Link,
    /// Nothing passes, and what is in flight is lost; `--cut off` joins it again.
    #[arg(long, value_name = "on|off", num_args = 0..=1, default_missing_value = "on", value_parser = switch)]
    cut: Option<bool>,
    /// Drop multicast and broadcast frames except ARP, as many wireless and virtual networks do.
    #[arg(long, value_name = "on|off", num_args = 0..=1, default_missing_value = "on", value_parser = switch)]
    no_multicast: Option<bool>,
    /// The longest IP packet that passes, 576 to 65535 bytes; longer ones are lost, and nobody is told, as in a tunnel
    /// whose ICMP is filtered.
    #[arg(long, value_name = "BYTES")]
    mtu: Option<Mtu>,
    /// The share of frames that are lost, such as 20%.
    #[arg(long, value_name = "P")]
    loss: Option<Probability>,
    /// The share of frames that have one bit flipped.
    #[arg(long, value_name = "P")]
    corrupt: Option<Probability>,
    /// The share of cluster frames that have one bit flipped and their checksum corrected, so that only authentication
    /// catches them.
    #[arg(long, value_name = "P")]
    tamper: Option<Probability>,
    /// The share of frames that arrive twice.
    #[arg(long, value_name = "P")]
    duplicate: Option<Probability>,
    /// The share of frames that are held back, so that later ones overtake them.
    #[arg(long, value_name = "P")]
    reorder: Option<Probability>,
    /// How long those are held back; by default 1ms.
    #[arg(long, value_name = "TIME")]
    hold: Option<Span>,
    /// How long every frame takes: 5ms, up to 60s.
    #[arg(long, value_name = "TIME")]
    delay: Option<Span>,
    /// A random extra delay of up to this long; frames stay in order.
    #[arg(long, value_name = "TIME")]
    jitter: Option<Span>,
    /// How fast the line is: 100mbit. What would wait longer than 50ms for its turn is dropped.
    #[arg(long, value_name = "RATE")]
    rate: Option<Rate>,
}

/// `on` or `off`.
fn switch(text: &str) -> Result<bool, String> {
    match text {
        "on" => Ok(true),
        "off" => Ok(false),
        _ => Err("write on or off".into()),
    }
}

impl Faults {
    /// What the lab is asked for.
    ///
    /// # Errors
    /// Nothing is to change.
    pub fn request(&self) -> Result<Request, String> {
        let change = Change {
            cut: self.cut,
            no_multicast: self.no_multicast,
            mtu: self.mtu,
            loss: self.loss,
            corrupt: self.corrupt,
            tamper: self.tamper,
            duplicate: self.duplicate,
            reorder: self.reorder,
            hold: self.hold,
            delay: self.delay,
            jitter: self.jitter,
            rate: self.rate,
        };
        if change == Change::default() {
            return Err("say what is to be wrong, such as --loss 20%; `hearth lab heal` makes it sound again".into());
        }
        Ok(Request::Faults {
            link: self.link.link.clone(),
            direction: self.link.direction(),
            switch: self.link.switch,
            change,
        })
    }
}
