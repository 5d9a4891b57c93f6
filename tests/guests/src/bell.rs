//! Waiting for a network card or for a point in time, whichever comes first, by interrupts.

use core::marker::PhantomData;
use core::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use crate::virtio::net::Card;
use crate::virtio::pci::{self, Structure};
use crate::{exception, gic, mmio, timer};

/// The card's interrupt, and its registers.
static CARD_INTERRUPT: AtomicU64 = AtomicU64::new(0);
static CARD_BASE: AtomicU64 = AtomicU64::new(0);
/// Its ISR status if it is on PCI, otherwise 0.
static CARD_ISR: AtomicU64 = AtomicU64::new(0);
/// An interrupt came since somebody waited.
static CALLED: AtomicBool = AtomicBool::new(false);
/// How often the card's came in all.
static RUNG: AtomicU64 = AtomicU64::new(0);

/// Offsets of the registers that tell why the card interrupts, and end that (VIRTIO 1.2, section 4.2.2).
const INTERRUPT_STATUS: usize = 0x60;
const INTERRUPT_ACK: usize = 0x64;

/// vCPU 0 takes interrupts for as long as there is one; a program has one at a time.
pub struct Bell {
    /// Interrupts are those of the vCPU that made it.
    _stays: PhantomData<*const ()>,
}

impl Bell {
    /// Takes the interrupts of the card, and asks it for them.
    pub fn hang(card: &mut Card) -> Self {
        let slot = card.slot();
        CARD_INTERRUPT.store(slot.interrupt.into(), Ordering::Relaxed);
        CARD_BASE.store(slot.base as u64, Ordering::Relaxed);
        if slot.is_pci {
            CARD_ISR.store(
                pci::address_of(slot.base, Structure::Isr) as u64,
                Ordering::Relaxed,
            );
        }
        exception::set_irq_handler(handler);
        gic::set_target(slot.interrupt, 0);
        gic::enable(slot.interrupt);
        gic::enable(timer::VIRTUAL_PPI);
        card.interrupt(true);
        exception::unmask_interrupts();
        Self {
            _stays: PhantomData,
        }
    }

    /// Parks until the card has interrupted since the last wait, or the virtual counter is at `due`.
    pub fn wait(&self, due: u64) {
        timer::arm_virtual(due);
        exception::park_until(|| CALLED.load(Ordering::Relaxed));
        CALLED.store(false, Ordering::Relaxed);
    }
}

impl Drop for Bell {
    fn drop(&mut self) {
        exception::mask_interrupts();
    }
}

/// How often cards have interrupted.
pub fn rung() -> u64 {
    RUNG.load(Ordering::Relaxed)
}

fn handler() {
    let id = gic::acknowledge();
    if u64::from(id) == CARD_INTERRUPT.load(Ordering::Relaxed) {
        let base = CARD_BASE.load(Ordering::Relaxed) as usize;
        match CARD_ISR.load(Ordering::Relaxed) {
            0 => mmio::write32(base + INTERRUPT_ACK, mmio::read32(base + INTERRUPT_STATUS)),
            isr => _ = mmio::read8(isr as usize),
        }
        RUNG.fetch_add(1, Ordering::Relaxed);
    } else {
        timer::disarm_virtual();
    }
    CALLED.store(true, Ordering::Relaxed);
    gic::end(id);
}
