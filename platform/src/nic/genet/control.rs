//! The card's address, its interrupts, and its link.

use core::sync::atomic::{AtomicU32, Ordering};

use tock_registers::fields::FieldValue;
use tock_registers::{Read as _, Write as _};

use super::phy::{MdioRequest, Mode, Phy, Speed};
use super::registers::{
    CAUSES, CLEAR, COMMAND, Cause, Command, Control as DmaControl, MASK, MASKED, MDIO, Mdio,
    PRIORITY_MASK, RECEIVE, RGMII, Rgmii, TRANSMIT, TRANSMIT_FLUSH, UNMASK,
};
use crate::device::Host;
use crate::nic::{Control, Interrupts, Link, MacAddress};

/// How often the PHY is asked about the link, microseconds.
pub const LOOK_EVERY_US: u64 = 250_000;
/// How long an access to the PHY takes: 64 bits at 2.5 MHz, and a little.
pub const MDIO_US: u64 = 30;
/// After this an access has failed.
pub const MDIO_TIMEOUT_US: u64 = 10_000;
/// How long the MAC needs between its reset and its work, in which it also throws away what it had still to send.
pub const MAC_RESET_US: u64 = 10;

/// What the parts of a card tell one another: whether frames can go out.
#[derive(Clone)]
pub struct State(&'static AtomicU32);

/// There is no link. What is to be sent is lost.
pub const DOWN: u32 = 0;
/// There is one, and the transmit half has still to begin anew, without what it had handed over for the last one.
pub const RETURNED: u32 = 1;
/// There is one, and frames go out.
pub const UP: u32 = 2;
/// The controller broke the rules and is not used any more.
const BROKEN: u32 = 3;

impl State {
    /// Down, at first.
    pub const fn new(word: &'static AtomicU32) -> Self {
        Self(word)
    }

    #[inline(always)]
    pub fn get(&self) -> u32 {
        self.0.load(Ordering::Relaxed)
    }

    fn set(&self, to: u32) {
        let _ = self
            .0
            .try_update(Ordering::AcqRel, Ordering::Relaxed, |from| {
                (from != BROKEN).then_some(to)
            });
    }

    /// The transmit half is ready. Whether there is still that link.
    pub fn begin(&self) -> bool {
        self.0
            .compare_exchange(RETURNED, UP, Ordering::AcqRel, Ordering::Relaxed)
            .is_ok()
    }

    /// Keeps the controller from memory, for good.
    #[cold]
    pub fn give_up<H: Host>(&self, host: &H) {
        self.0.store(BROKEN, Ordering::Release);
        RECEIVE.control().of(host).set(0);
        TRANSMIT.control().of(host).set(0);
    }
}

/// An access to the PHY that is under way.
#[derive(Clone, Copy)]
struct PendingMdio {
    since_us: u64,
    reads: bool,
}

/// The card's address, interrupts and link.
pub struct GenetControl<H> {
    host: H,
    mac: MacAddress,
    state: State,
    phy: Phy,
    phy_address: u8,
    asked: Option<PendingMdio>,
    /// What the MAC is set to.
    mode: Option<Mode>,
    /// What it is told next, and when: it has just left its reset.
    starts: Option<(u64, FieldValue<u32, Command::Register>)>,
}

impl<H: Host> GenetControl<H> {
    pub(super) fn new(host: H, mac: MacAddress, state: State, phy: (u8, Phy)) -> Self {
        Self {
            host,
            mac,
            state,
            phy: phy.1,
            phy_address: phy.0,
            asked: None,
            mode: None,
            starts: None,
        }
    }

    /// The PHY's answer to what it was asked last; `Err` while it is still to come.
    fn answer(&mut self, now_us: u64) -> Result<Option<u16>, ()> {
        let Some(asked) = self.asked else {
            return Ok(Some(0));
        };
        let mdio = MDIO.of(&self.host).extract();
        if mdio.is_set(Mdio::BUSY) {
            if now_us.saturating_sub(asked.since_us) < MDIO_TIMEOUT_US {
                return Err(());
            }
            self.asked = None;
            return Ok(None);
        }
        self.asked = None;
        let failed = asked.reads && mdio.is_set(Mdio::FAILED);
        Ok((!failed).then_some(mdio.read(Mdio::DATA) as u16))
    }

    fn ask(&mut self, question: MdioRequest, now_us: u64) {
        let (register, operation) = match question {
            MdioRequest::Read(register) => (register, Mdio::OPERATION::Read),
            MdioRequest::Write(register, value) => (
                register,
                Mdio::OPERATION::Write + Mdio::DATA.val(value.into()),
            ),
        };
        let command = operation
            + Mdio::PHY.val(self.phy_address.into())
            + Mdio::REGISTER.val(register.into());
        // The controller wants to know what before it is told to begin.
        MDIO.of(&self.host).write(command);
        MDIO.of(&self.host).write(command + Mdio::BUSY::SET);
        self.asked = Some(PendingMdio {
            since_us: now_us,
            reads: matches!(question, MdioRequest::Read(_)),
        });
    }

    /// The link is another one than before.
    fn follow(&mut self, now_us: u64) -> u64 {
        self.mode = self.phy.mode();
        // What waits to be sent is for the link that was. The transmit half begins anew on the next one.
        self.state.set(DOWN);
        let transmitter = TRANSMIT.control();
        transmitter.of(&self.host).modify(DmaControl::ENABLE::CLEAR);
        let Some(mode) = self.mode else {
            RGMII.of(&self.host).modify(Rgmii::LINK::CLEAR);
            return self.rest(now_us);
        };
        RGMII.of(&self.host).modify(Rgmii::LINK::SET);
        TRANSMIT_FLUSH.of(&self.host).set(1);
        let command = command(mode);
        COMMAND.of(&self.host).write(command);
        let at_us = now_us + MAC_RESET_US;
        self.starts = Some((at_us, command));
        at_us
    }

    /// Until the next look, or until the controller says that the link has changed.
    fn rest(&self, now_us: u64) -> u64 {
        CLEAR.of(&self.host).write(Cause::LINK.val(3));
        UNMASK.of(&self.host).write(Cause::LINK.val(3));
        now_us + LOOK_EVERY_US
    }
}

/// The MAC for a link, still at rest. It takes every frame: behind the board's switch are guests with addresses of
/// their own. Nobody may make it pause, since heartbeats would wait as well.
fn command(mode: Mode) -> FieldValue<u32, Command::Register> {
    let speed = match mode.speed {
        Speed::Mbit10 => Command::SPEED::Mbit10,
        Speed::Mbit100 => Command::SPEED::Mbit100,
        Speed::Mbit1000 => Command::SPEED::Mbit1000,
    };
    speed
        + Command::PROMISCUOUS::SET
        + Command::IGNORE_PAUSE::SET
        + Command::SEND_NO_PAUSE::SET
        + Command::HALF_DUPLEX.val(u32::from(!mode.full_duplex))
}

impl<H: Host> Control for GenetControl<H> {
    fn mac(&self) -> MacAddress {
        self.mac
    }

    fn mtu(&self) -> u16 {
        1500
    }

    fn link(&self) -> Link {
        match self.state.get() {
            DOWN => Link::Down,
            BROKEN => Link::Broken,
            _ => Link::Up,
        }
    }

    fn speed(&self) -> Option<u32> {
        self.mode.map(|mode| mode.speed as u32)
    }

    /// Each cause is told of once: who waits for the next listens anew.
    fn acknowledge_interrupt(&self) -> Interrupts {
        let masked = MASKED.of(&self.host).get();
        let causes = CAUSES.of(&self.host).get() & !masked;
        if causes == 0 {
            // The second line is the priority rings', and there are none.
            PRIORITY_MASK.of(&self.host).set(u32::MAX);
        } else {
            MASK.of(&self.host).set(causes);
        }
        let causes = tock_registers::LocalRegisterCopy::<u32, Cause::Register>::new(causes);
        Interrupts {
            queues: causes.is_set(Cause::RECEIVED) || causes.is_set(Cause::SENT),
            configuration: causes.is_set(Cause::LINK),
        }
    }

    fn tend(&mut self, now_us: u64) -> u64 {
        if self.link() == Link::Broken {
            return u64::MAX;
        }
        if let Some((at_us, command)) = self.starts {
            if now_us < at_us {
                return at_us;
            }
            self.starts = None;
            let works = command + Command::TRANSMIT::SET + Command::RECEIVE::SET;
            TRANSMIT_FLUSH.of(&self.host).set(0);
            COMMAND.of(&self.host).write(works);
            self.state.set(RETURNED);
            return self.rest(now_us);
        }
        let Ok(answer) = self.answer(now_us) else {
            return now_us + MDIO_US;
        };
        match self.phy.advance(answer) {
            Some(question) => {
                self.ask(question, now_us);
                now_us + MDIO_US
            }
            None if self.phy.mode() != self.mode => self.follow(now_us),
            None => self.rest(now_us),
        }
    }
}
