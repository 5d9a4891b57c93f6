//! `hearth lab faults` and `heal`: which links misbehave, and how.

use clap::Args;

use super::protocol::{Change, Request};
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
    #[command(flatten)]
    change: Change,
}

impl Faults {
    /// What the lab is asked for.
    ///
    /// # Errors
    /// Nothing is to change.
    pub fn request(&self) -> Result<Request, String> {
        if self.change == Change::default() {
            return Err("say what is to be wrong, such as --loss 20%; `hearth lab heal` makes it sound again".into());
        }
        Ok(Request::Faults {
            link: self.link.link.clone(),
            direction: self.link.direction(),
            switch: self.link.switch,
            change: self.change.clone(),
        })
    }
}
