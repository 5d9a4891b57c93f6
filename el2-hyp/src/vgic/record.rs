//! The interrupt controller as bytes.
//!
//! What a guest can see of it, and no more: each interrupt's configuration and state, the senders of a GICv2's SGIs,
//! routes, and whose an SPI is that was acknowledged. What is listed has been folded before: no virtual processor is
//! loaded. What follows from that (which interrupts belong into list registers) is worked out anew by the reader.

use super::ids::{
    FIRST_SPI, INTIDS, Intid, MappedInterrupt, Priority, VcpuId, VcpuMask, Version, WORDS,
};
use super::model::{NO_OWNER, ROUTE_BITS, ROUTE_LONE, Vgic, bank};
use super::state::{Bank, READY};
use crate::record::codec::{Decoder, Encoder, Malformed, require};

/// SGIs, which are edge-triggered; PPIs are level-sensitive.
const SGIS: u32 = 0xffff;

impl Vgic {
    /// Writes the controller.
    ///
    /// # Panics
    /// If something is listed: some virtual processor is loaded.
    pub fn to_record(&self, to: &mut Encoder<'_>) {
        let idle = self.cpus.iter().all(|cpu| cpu.used | cpu.vacated == 0);
        assert!(idle, "a virtual processor is loaded");
        for on in self.group_on {
            to.bool(on != 0);
        }
        for vcpu in self.all_vcpus() {
            self.banks[bank(vcpu, 0)].encode(to);
            self.encode_own(vcpu, to);
        }
        for word in 1..WORDS {
            let bank = &self.banks[bank(VcpuId::wrap(0), word)];
            bank.encode(to);
            to.u32(bank.edge);
        }
        for intid in spis() {
            to.u64(self.route(intid));
            to.u8(self
                .owner(VcpuId::wrap(0), intid)
                .map_or(NO_OWNER, |owner| owner.index() as u8));
        }
    }

    /// What a virtual processor has beside its bank.
    fn encode_own(&self, vcpu: VcpuId, to: &mut Encoder<'_>) {
        let cpu = &self.cpus[vcpu.index()];
        to.bool(cpu.mapped.pending);
        to.bool(cpu.mapped.active);
        match self.version {
            Version::V2 => {
                to.bytes(&cpu.sources);
                cpu.in_service
                    .iter()
                    .for_each(|sender| to.u8(sender.index() as u8));
            }
            Version::V3 => to.bool(cpu.asleep),
        }
    }

    /// The controller of `vcpus` virtual processors that [`to_record`](Self::to_record) wrote, on a board with this
    /// mapped interrupt.
    ///
    /// # Errors
    /// If no controller can be as the bytes say.
    pub fn from_record(
        from: &mut Decoder<'_>,
        version: Version,
        vcpus: usize,
        mapped: MappedInterrupt,
    ) -> Result<Self, Malformed> {
        let mut vgic = Self::new(version, vcpus, mapped)
            .map_err(|_| Malformed::Value("the number of vCPUs"))?;
        for on in &mut vgic.group_on {
            *on = if from.bool("GICD_CTLR")? { u32::MAX } else { 0 };
        }
        for vcpu in vgic.all_vcpus() {
            let bank = &mut vgic.banks[bank(vcpu, 0)];
            bank.decode(from)?;
            bank.edge = SGIS;
            let no_line = SGIS | mapped.virtual_intid.bit();
            require(bank.line & no_line == 0, "the line of an SGI or the timer")?;
            vgic.decode_own(vcpu, from)?;
        }
        for word in 1..WORDS {
            let bank = &mut vgic.banks[bank(VcpuId::wrap(0), word)];
            bank.decode(from)?;
            bank.edge = from.u32()?;
        }
        for intid in spis() {
            vgic.decode_route(intid, from)?;
        }
        vgic.recompute_derived();
        Ok(vgic)
    }

    fn decode_own(&mut self, vcpu: VcpuId, from: &mut Decoder<'_>) -> Result<(), Malformed> {
        let everyone = self.all_vcpus();
        let bank = &self.banks[bank(vcpu, 0)];
        let cpu = &mut self.cpus[vcpu.index()];
        cpu.mapped.pending = from.bool("the timer's pending state")?;
        cpu.mapped.active = from.bool("the timer's active state")?;
        let bit = self.mapped.virtual_intid.bit();
        let held = |holds: bool, by: u32| !holds || by & bit != 0;
        let sound = held(cpu.mapped.pending, bank.latch) && held(cpu.mapped.active, bank.active);
        require(sound, "the timer's state")?;
        if self.version == Version::V3 {
            cpu.asleep = from.bool("GICR_WAKER")?;
            return Ok(());
        }
        cpu.sources = from.array()?;
        for (sgi, senders) in cpu.sources.iter().enumerate() {
            let waits = bank.latch >> sgi & 1 != 0;
            require(waits == (*senders != 0), "the senders of an SGI")?;
            require(
                VcpuMask(*senders) & everyone == VcpuMask(*senders),
                "a sender of an SGI",
            )?;
        }
        for sender in &mut cpu.in_service {
            let number = usize::from(from.u8()?);
            *sender = VcpuId::new(number)
                .filter(|sender| everyone.contains(*sender))
                .ok_or(Malformed::Value("the sender of an SGI"))?;
        }
        Ok(())
    }

    /// An SPI's route, and whose it is.
    fn decode_route(&mut self, intid: Intid, from: &mut Decoder<'_>) -> Result<(), Malformed> {
        let (route, owner) = (from.u64()?, from.u8()?);
        let implemented = match self.version {
            Version::V2 => u64::from(self.all_vcpus().0),
            Version::V3 => ROUTE_BITS,
        };
        require(route & !implemented == 0, "the route of an interrupt")?;
        require(
            owner == NO_OWNER || usize::from(owner) < self.vcpus(),
            "the owner of an interrupt",
        )?;
        // A guest that an earlier release saved has no route for the interrupts of a lone processor with a GICv2.
        let (route, owner) = if self.is_lone_v2() {
            (ROUTE_LONE, 0)
        } else {
            (route, owner)
        };
        self.restore_spi(intid, route, owner);
        Ok(())
    }

    /// What follows from the state of all interrupts.
    fn recompute_derived(&mut self) {
        for intid in spis() {
            self.settle(intid);
        }
        for vcpu in self.all_vcpus() {
            for word in 0..WORDS {
                self.touch(vcpu, word, u32::MAX);
            }
            self.cpus[vcpu.index()].attention = READY;
        }
    }
}

fn spis() -> impl Iterator<Item = Intid> {
    (FIRST_SPI..INTIDS as u32).map(Intid::wrap)
}

impl Bank {
    /// All but `edge`, which only SPIs have to choose, and what concerns list registers.
    fn encode(&self, to: &mut Encoder<'_>) {
        for word in [
            self.enabled,
            self.latch,
            self.line,
            self.active,
            self.group1,
        ] {
            to.u32(word);
        }
        to.bytes(&self.priority);
    }

    /// Its registers of a bit for each interrupt, in the record's order.
    fn words(&mut self) -> [&mut u32; 5] {
        [
            &mut self.enabled,
            &mut self.latch,
            &mut self.line,
            &mut self.active,
            &mut self.group1,
        ]
    }

    fn decode(&mut self, from: &mut Decoder<'_>) -> Result<(), Malformed> {
        for word in self.words() {
            *word = from.u32()?;
        }
        self.priority = from.array()?;
        let sound = |byte: &u8| Priority::from_byte(*byte).byte() == *byte;
        require(self.priority.iter().all(sound), "a priority")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    impl Vgic {
        /// A controller each of whose fields has a value of its own, as far as they may differ: in a record of it no
        /// two can be exchanged unseen.
        pub(crate) fn with_distinct_fields(
            version: Version,
            vcpus: usize,
            mapped: MappedInterrupt,
        ) -> Self {
            let mut next = 1_u64;
            let mut number = || {
                next = next.wrapping_mul(0x5851_f42d_4c95_7f2d).wrapping_add(1);
                (next >> 32) as u32
            };
            let mut vgic = Self::new(version, vcpus, mapped).unwrap();
            vgic.group_on = [0, u32::MAX];
            for vcpu in vgic.all_vcpus() {
                vgic.banks[bank(vcpu, 0)].fill(&mut number);
                vgic.fill_own(vcpu);
            }
            for word in 1..WORDS {
                let bank = &mut vgic.banks[bank(VcpuId::wrap(0), word)];
                bank.fill(&mut number);
                bank.edge = number();
            }
            for intid in spis() {
                // Those that are active stay with their owner; the others follow their route.
                vgic.restore_spi(intid, 0, (intid.index() % vcpus) as u8);
                vgic.set_route(intid, number().into());
            }
            vgic.recompute_derived();
            vgic
        }

        /// What a virtual processor has beside its bank, and what of the bank hangs together with that.
        fn fill_own(&mut self, vcpu: VcpuId) {
            let (vcpus, everyone) = (self.vcpus(), self.all_vcpus());
            let timer = self.mapped.virtual_intid.bit();
            let bank = &mut self.banks[bank(vcpu, 0)];
            bank.line &= !(SGIS | timer);
            bank.latch |= timer;
            bank.active |= timer;
            let cpu = &mut self.cpus[vcpu.index()];
            cpu.mapped.pending = vcpu.index().is_multiple_of(2);
            cpu.mapped.active = !cpu.mapped.pending;
            cpu.asleep = false;
            if self.version == Version::V2 {
                let waits = |sgi: usize| bank.latch >> sgi & 1 != 0;
                let senders = |sgi: usize| 1 + sgi as u8 % everyone.0;
                cpu.sources = core::array::from_fn(|sgi| if waits(sgi) { senders(sgi) } else { 0 });
                cpu.in_service = core::array::from_fn(|sgi| VcpuId::wrap((sgi % vcpus) as u32));
            }
        }
    }

    impl Bank {
        fn fill(&mut self, number: &mut impl FnMut() -> u32) {
            for word in self.words() {
                *word = number();
            }
            self.priority = core::array::from_fn(|_| Priority::from_byte(number() as u8).byte());
        }
    }
}
