//! The names under which earlier releases published this crate's items. All are deprecated: use the new ones.
//!
//! Each `in_*` module holds the former names of one module, which re-exports them. Enums, traits and the like are plain
//! re-exports, since a type alias cannot stand in for them everywhere; the compiler does not warn about those.
#![allow(missing_docs, reason = "each item is documented under its new name")]

use core::ops::Range;

use crate::device::virtio::chain::{Reader, Segment, Writer};
use crate::device::virtio::entropy::{Generator, SEED_BYTES};
use crate::device::virtio::net::Receive;
use crate::device::watchdog::Watchdog;
use crate::frame::{Fragment, Source};
use crate::gate::{Cleared, Gate};
use crate::image::Foreign;
use crate::memory::dirty::DirtyLog;
use crate::switch::{PortId, Uplink, Wire};

#[cfg(target_os = "none")]
pub mod in_arch_config {
    pub use crate::arch::monitor::el2_instructions;
    pub use crate::arch::setup::initialise_core;
    #[deprecated = "`initialise_core` sets up stage 2"]
    pub const IPA_BITS: u32 = crate::arch::setup::IPA_BITS;
}

#[cfg(target_os = "none")]
pub mod in_arch_enter {
    #[deprecated = "use `vectors::set`"]
    pub fn vectors() -> u64 {
        crate::arch::vectors::address()
    }
}

pub mod in_arch_maintenance {
    pub use crate::arch::maintenance::zero_to_coherency as zero_pages;
}

pub mod in_arch_regs {
    #[deprecated = "use `fp::FpRegisters`"]
    pub type FpRegisters = crate::arch::fp::FpRegisters;
}

#[cfg(target_os = "none")]
pub mod in_checkpoint_cadence {
    pub use crate::checkpoint::cadence::MAX_GAP as MOST_GAP;
    pub use crate::checkpoint::cadence::MIN_GAP as LEAST_GAP;
}

#[cfg(target_os = "none")]
pub mod in_checkpoint_standby {
    pub use crate::checkpoint::standby::StageError as Unstaged;
}

pub mod in_device_virtio_block_disk {
    pub use crate::device::virtio::block::disk::MAX_DMA_SEGMENTS as MAX_PIECES;
    #[deprecated = "use `DmaSegment`"]
    pub type Piece = crate::device::virtio::block::disk::DmaSegment;
}

pub mod in_errata_spectre {
    pub use crate::errata::spectre::Mitigation as Standing;
    #[deprecated = "use `Mitigations`"]
    pub type Standings = crate::errata::spectre::Mitigations;
}

pub mod in_frame {
    pub use crate::frame::Fragment as Piece;
    #[deprecated = "use `AcceptedOffloads`"]
    pub type Taken = crate::frame::AcceptedOffloads;
}

pub mod in_frame_offload {
    #[deprecated = "use `AcceptedOffloads`"]
    pub type Taken = crate::frame::offload::AcceptedOffloads;
}

pub mod in_frame_vlan {
    pub use crate::frame::vlan::HeaderBuffer as Room;
}

pub mod in_frame_waiting {
    #[deprecated = "use `QueuedFrame`"]
    pub type Waiter<'a> = crate::frame::waiting::QueuedFrame<'a>;
    #[deprecated = "use `FrameQueue`"]
    pub type Waiting<M> = crate::frame::waiting::FrameQueue<M>;
}

pub mod in_frame_wake {
    pub use crate::frame::wake::claimed_address as told;
}

#[cfg(target_os = "none")]
pub mod in_guest {
    pub use crate::guest::WatchdogStatus as Watch;
}

#[cfg(target_os = "none")]
pub mod in_guest_devices {
    #[deprecated = "use `Nic`"]
    pub type Card = crate::guest::devices::Nic;
}

pub mod in_image {
    #[deprecated = "use `Region`"]
    pub type Place = crate::image::Region;
}

pub mod in_machine {
    #[deprecated = "use `Version::LATEST`"]
    pub const VERSION: u16 = crate::machine::Version::LATEST as u16;
}

#[cfg(target_os = "none")]
pub mod in_migration {
    pub use crate::migration::Migratable as Place;
}

#[cfg(target_os = "none")]
pub mod in_migration_log {
    pub use crate::migration::log::DirtyLogging as Log;
}

#[cfg(target_os = "none")]
pub mod in_migration_receiver {
    pub use crate::migration::receiver::ReceiveError as Refused;
}

#[cfg(target_os = "none")]
pub mod in_migration_sender {
    pub use crate::migration::sender::SendError as Stopped;
    #[deprecated = "use `RoundProgress`"]
    pub type Under = crate::migration::sender::RoundProgress;
}

pub mod in_record {
    pub use crate::record::SectionError as Broken;
}

pub mod in_record_checksum {
    pub use crate::record::checksum::update as carry_on;
}

pub mod in_record_content {
    pub use crate::record::content::BlockFilter as Which;
}

pub mod in_record_device {
    pub use crate::record::device::DeviceKindState as Parts;
    #[deprecated = "use `DeviceState`"]
    pub type Arrived = crate::record::device::DeviceState;
}

pub mod in_record_header {
    pub use crate::record::header::Incompatible as Refused;
}

pub mod in_record_intake {
    #[deprecated = "use `RecordReader`"]
    pub type Intake = crate::record::intake::RecordReader;
    #[deprecated = "use `GuestState`"]
    pub type Parts = crate::record::intake::GuestState;
}

pub mod in_record_precopy {
    pub use crate::record::precopy::Divergence as Why;
}

pub mod in_record_section {
    pub use crate::record::section::SectionError as Broken;
    pub use crate::record::section::peek_head as claim;
}

pub mod in_record_units {
    #[deprecated = "use `Stats`"]
    pub type Tally = crate::record::units::Stats;
}

pub mod in_stage2_dirty {
    pub use crate::stage2::dirty::FaultOutcome as Found;
}

pub mod in_switch {
    pub use crate::switch::MAX_GUEST_NICS as MAX_GUEST_CARDS;
    #[deprecated = "use `NicPolicy`"]
    pub type CardRules = crate::switch::NicPolicy;

    #[deprecated = "use `switch::nic_rules`"]
    pub mod card_rules {
        pub use crate::switch::nic_rules::*;
        #[deprecated = "use `NicPolicy`"]
        pub type CardRules = crate::switch::nic_rules::NicPolicy;
    }
}

pub mod in_switch_port {
    pub use crate::switch::port::MAX_GUEST_NICS as MAX_GUEST_CARDS;
}

pub mod in_volume {

    #[deprecated = "use `volume::metadata`"]
    pub mod marks {
        pub use crate::volume::metadata::MetadataTable as Marks;
        pub use crate::volume::metadata::PAYLOAD_BYTES as WORDS;
        pub use crate::volume::metadata::REGION_BYTES as PLACE_BYTES;
        pub use crate::volume::metadata::*;
    }

    #[deprecated = "use `volume::partition`"]
    pub mod place {
        pub use crate::volume::partition::PartitionError as NoPlace;
        pub use crate::volume::partition::*;
    }
}

pub mod in_volume_pieces {
    #[deprecated = "use `ImageBytes`"]
    pub type Pieces<'a> = crate::volume::pieces::ImageBytes<'a>;
    #[deprecated = "use `ImageBuffer`"]
    pub type Room<'a> = crate::volume::pieces::ImageBuffer<'a>;
}

pub mod in_volume_slots {
    pub use crate::volume::slots::BootChoice as Choice;
    #[deprecated = "use `BootSlots`"]
    pub type Slots = crate::volume::slots::BootSlots;
}

#[cfg(target_os = "none")]
impl<P: crate::migration::Migratable, B: crate::checkpoint::Buffer>
    crate::checkpoint::primary::Primary<P, B>
{
    #[deprecated = "use `initial_copy_left`"]
    pub fn first_left(&self) -> Option<u64> {
        self.initial_copy_left()
    }
    #[deprecated = "use `console_position`"]
    pub fn said(&self) -> u64 {
        self.console_position()
    }
}

#[cfg(target_os = "none")]
impl<B: crate::checkpoint::Buffer> crate::checkpoint::spool::Spool<B> {
    #[deprecated = "use `commit`"]
    pub fn fill(&mut self, length: usize) {
        self.commit(length);
    }
    #[deprecated = "use `reserve`"]
    pub fn room(&mut self) -> Option<&mut [u8; 65536]> {
        self.reserve()
    }
}

impl<'a> Reader<'a> {
    #[deprecated = "use `next_segment`"]
    pub fn piece(&mut self, limit: usize) -> Option<Segment> {
        self.next_segment(limit)
    }
}

impl<'a> Writer<'a> {
    #[deprecated = "use `next_segment`"]
    pub fn piece(&mut self, limit: usize) -> Option<Segment> {
        self.next_segment(limit)
    }
}

impl Generator {
    #[deprecated = "make a new generator"]
    pub fn reseed(&mut self, seed: &[u8; SEED_BYTES]) {
        let mut drawn = [0; SEED_BYTES];
        self.fill(&mut drawn);
        *self = Self::new(core::array::from_fn(|at| drawn[at] ^ seed[at]));
    }
}

impl Receive {
    #[deprecated = "use `set_paused`"]
    pub fn set_still(&mut self, is_still: bool) {
        self.set_paused(is_still);
    }
}

impl Watchdog {
    #[deprecated = "use `begin_again`"]
    pub fn begin_anew(&mut self, now: u64) {
        self.begin_again(now);
    }
}

impl<'a> Source<'a> {
    #[deprecated = "use `next_fragment`"]
    pub fn piece(&mut self, limit: usize) -> Option<Fragment<'a>> {
        self.next_fragment(limit)
    }
}

impl Gate {
    #[deprecated = "use `clearance_for`"]
    pub fn clear_before(&self, checkpoint: u64) -> Option<Cleared> {
        self.clearance_for(checkpoint)
    }
    #[deprecated = "use `note_acknowledged`"]
    pub fn note_safe(&self, checkpoint: u64) {
        self.note_acknowledged(checkpoint);
    }
    #[deprecated = "use `stop_holding`"]
    pub fn wait_no_more(&self) {
        self.stop_holding();
    }
}

#[cfg(target_os = "none")]
impl crate::guest::Guest {
    #[deprecated = "use `restart_watchdog`"]
    pub fn forgive_watchdog(&self) {
        self.restart_watchdog();
    }
    #[deprecated = "use `is_nic_full`"]
    pub fn is_card_full(&self, slot: usize) -> bool {
        self.is_nic_full(slot)
    }
    #[deprecated = "use `poll_watchdog`"]
    pub fn look_at_watchdog<H: crate::host::Host>(&self, host: &H) -> crate::guest::WatchdogStatus {
        self.poll_watchdog(host)
    }
    #[deprecated = "use `set_quiesced`"]
    pub fn set_still(&self, is_still: bool) {
        self.set_quiesced(is_still);
    }
    #[deprecated = "use `stop_nics`"]
    pub fn stop_cards(&self) {
        self.stop_nics();
    }
    #[deprecated = "use `notify_vcpus`"]
    pub fn tell<H: crate::host::Host>(&self, host: &H, vcpus: crate::vgic::VcpuMask) {
        self.notify_vcpus(host, vcpus);
    }
}

impl Foreign {
    #[deprecated = "use `Compressed`"]
    #[allow(non_upper_case_globals, reason = "it stands in for a variant")]
    pub const Gzip: Self = Self::Compressed("gzip");
}

impl DirtyLog {
    #[deprecated = "use `set_pages`"]
    pub fn set_all(&self, words: Range<usize>) {
        words.for_each(|word| self.set_pages(word, u64::MAX));
    }
}

#[cfg(target_os = "none")]
impl crate::migration::receiver::Receiver {
    #[deprecated = "use `take_if_complete`"]
    pub fn take_if_whole(
        &mut self,
        place: &impl crate::migration::Migratable,
        bytes: &[u8],
    ) -> Result<Option<bool>, crate::migration::receiver::ReceiveError> {
        self.take_if_complete(place, bytes)
    }
}

#[cfg(target_os = "none")]
impl<P: crate::migration::Migratable> crate::migration::sender::Sender<P> {
    #[deprecated = "use `abort`"]
    pub fn give_up(&mut self, place: &P) {
        self.abort(place);
    }
    #[deprecated = "use `set_handover_estimate`"]
    pub fn hands_over_in(&mut self, took: u64) {
        self.set_handover_estimate(took);
    }
    #[deprecated = "use `is_paused`"]
    pub fn is_still(&self) -> bool {
        self.is_paused()
    }
    #[deprecated = "use `restart_round_timer`"]
    pub fn is_taken(&mut self) {
        self.restart_round_timer();
    }
    #[deprecated = "use `current_round`"]
    pub fn under_way(&self) -> crate::migration::sender::RoundProgress {
        self.current_round()
    }
}

impl PortId {
    #[deprecated = "use `nic`"]
    pub const fn card(card: usize) -> Option<Self> {
        Self::nic(card)
    }
    #[deprecated = "use `nic_index`"]
    pub const fn card_index(self) -> Option<usize> {
        self.nic_index()
    }
}

impl<W: Wire> Uplink<W> {
    #[deprecated = "use `stream_capacity`"]
    pub fn room_for_streams(&mut self) -> usize {
        self.stream_capacity()
    }
}

#[cfg(target_os = "none")]
impl crate::vcpu::Vcpu {
    #[deprecated = "use `request_attention`"]
    pub fn ask(&self) -> Option<u8> {
        self.request_attention()
    }
}
