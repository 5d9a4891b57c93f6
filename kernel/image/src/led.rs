//! The board's LED tells how it is: by flashes, for whoever stands before it.
//!
//! Who learns of something [notes](set_carrier) it here. Core 0 turns the LED on and off, when [`poll`] says so.

use core::sync::atomic::{AtomicBool, AtomicU8, Ordering};

use el2_hyp::arch::timer;
use platform::bcm2835::gpio::Light;
use platform::device::BoardHost;
use platform::tree::Tree;
use spin::Once;

use crate::devices;

/// A part of a pattern, microseconds. A pattern has sixteen.
const PART_US: u64 = 125_000;

/// What a board's LED does: a bit for each part, the first one lowest.
#[repr(u16)]
#[derive(Clone, Copy)]
enum Pattern {
    /// No network: it flickers.
    NoNetwork = 0b0101_0101_0101_0101,
    /// The board has booted, and belongs to no cluster, or does not reach it: one flash.
    Booted = 0b0000_0000_0000_0001,
    /// It is in its cluster: two flashes.
    Member = 0b0000_0000_0000_0101,
    /// It leads that: three flashes.
    Leads = 0b0000_0000_0001_0101,
}

static LIGHT: Once<Light<BoardHost>> = Once::new();
static HAS_LINK: AtomicBool = AtomicBool::new(false);
static PLACE: AtomicU8 = AtomicU8::new(ClusterRole::Outside as u8);

/// The board's place in its cluster.
#[repr(u8)]
#[derive(Clone, Copy)]
pub enum ClusterRole {
    /// None that it knows of.
    Outside,
    /// It has a lease.
    Member,
    /// It leads, and has one.
    Leader,
}

/// Takes the LED that the tree names, if there is one.
pub fn initialise(tree: &Tree) {
    let light = tree
        .led
        .and_then(|led| Light::new(devices::driver_host(led.region, true), led));
    if let Some(light) = light {
        LIGHT.call_once(|| light);
    }
}

/// The board's card has a link, or none any more.
pub fn set_carrier(up: bool) {
    HAS_LINK.store(up, Ordering::Relaxed);
}

/// The board has another place in its cluster.
pub fn set_role(place: ClusterRole) {
    PLACE.store(place as u8, Ordering::Relaxed);
}

fn pattern() -> Pattern {
    const MEMBER: u8 = ClusterRole::Member as u8;
    const LEADER: u8 = ClusterRole::Leader as u8;
    match PLACE.load(Ordering::Relaxed) {
        _ if !HAS_LINK.load(Ordering::Relaxed) => Pattern::NoNetwork,
        LEADER => Pattern::Leads,
        MEMBER => Pattern::Member,
        _ => Pattern::Booted,
    }
}

/// Has the LED be as it should be now; until when, by the counter.
pub fn poll() -> u64 {
    let Some(light) = LIGHT.get() else {
        return u64::MAX;
    };
    let now = timer::microseconds(timer::now());
    let part = now / PART_US;
    // What is over next stands lowest.
    let ahead = (pattern() as u16).rotate_right((part % 16) as u32);
    let shines = ahead & 1 != 0;
    light.shine(shines);
    let same = if shines {
        ahead.trailing_ones()
    } else {
        ahead.trailing_zeros()
    };
    let next = (part + u64::from(same)) * PART_US;
    timer::now() + timer::ticks(next - now)
}
