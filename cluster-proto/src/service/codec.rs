//! Service messages as bytes: a number for each kind, and its fields in their order.

use super::contents::CHUNK_PIECE;
use super::{ASK, CONSOLE_BYTES, PIECE, ServiceMessage, guest_agent};
use crate::wire::codec::{Full, Malformed, Reader, Wire, Writer};

impl<'a> ServiceMessage<'a> {
    /// Writes it.
    ///
    /// # Errors
    /// [`Full`] when it does not fit.
    pub fn put(&self, to: &mut Writer<'_>) -> Result<(), Full> {
        match *self {
            Self::Ask {
                digest,
                first,
                wanted,
            } => {
                ASK.put(to)?;
                digest.put(to)?;
                first.put(to)?;
                wanted.put(to)
            }
            Self::Piece {
                digest,
                number,
                bytes,
            } => {
                1u8.put(to)?;
                digest.put(to)?;
                number.put(to)?;
                to.put(bytes)
            }
            Self::NotHere { digest } => {
                2u8.put(to)?;
                digest.put(to)
            }
            Self::Offer { digest, length } => {
                3u8.put(to)?;
                digest.put(to)?;
                length.put(to)
            }
            Self::Have { digest, bytes } => {
                4u8.put(to)?;
                digest.put(to)?;
                bytes.put(to)
            }
            Self::Refuse { digest, why } => {
                5u8.put(to)?;
                digest.put(to)?;
                why.put(to)
            }
            Self::Listen { guest, from } => {
                6u8.put(to)?;
                guest.put(to)?;
                from.put(to)
            }
            Self::Said { guest, from, bytes } => {
                7u8.put(to)?;
                guest.put(to)?;
                from.put(to)?;
                to.put(bytes)
            }
            Self::Type { guest, bytes } => {
                8u8.put(to)?;
                guest.put(to)?;
                to.put(bytes)
            }
            Self::Elsewhere { guest } => {
                9u8.put(to)?;
                guest.put(to)
            }
            Self::Save { guest, epoch, id } => {
                10u8.put(to)?;
                guest.put(to)?;
                epoch.put(to)?;
                id.put(to)
            }
            Self::NotSaved { guest, id, why } => {
                11u8.put(to)?;
                guest.put(to)?;
                id.put(to)?;
                why.put(to)
            }
            Self::Follow { guest } => {
                12u8.put(to)?;
                guest.put(to)
            }
            Self::Goes { guest, progress } => {
                13u8.put(to)?;
                guest.put(to)?;
                progress.put(to)
            }
            Self::Time { time } => {
                14u8.put(to)?;
                time.put(to)
            }
            Self::AskTime {} => 15u8.put(to),
            Self::AskGear { guest } => {
                16u8.put(to)?;
                guest.put(to)
            }
            Self::Geared {
                guest,
                gear: device_spec,
            } => {
                17u8.put(to)?;
                guest.put(to)?;
                to.put(device_spec)
            }
            Self::AskCards { guest } => {
                18u8.put(to)?;
                guest.put(to)
            }
            Self::Counted { guest, cards } => {
                19u8.put(to)?;
                guest.put(to)?;
                to.put(cards)
            }
            Self::AskAsleep {} => 20u8.put(to),
            Self::Asleep { guests } => {
                21u8.put(to)?;
                guests.put(to)
            }
            Self::AskSuspended {} => 90u8.put(to),
            Self::Suspended { guests } => {
                91u8.put(to)?;
                guests.put(to)
            }
            Self::Wake { guest } => {
                22u8.put(to)?;
                guest.put(to)
            }
            Self::Awake { guest } => {
                23u8.put(to)?;
                guest.put(to)
            }
            Self::AskSilent {} => 24u8.put(to),
            Self::Silent { guests } => {
                25u8.put(to)?;
                to.put(guests)
            }
            Self::AskLoad {} => 26u8.put(to),
            Self::Load { load } => {
                27u8.put(to)?;
                to.put(load)
            }
            Self::AskCourses {} => 28u8.put(to),
            Self::Courses { courses } => {
                29u8.put(to)?;
                to.put(courses)
            }
            Self::AskCounts { guest } => {
                30u8.put(to)?;
                guest.put(to)
            }
            Self::Counts { guest, counts } => {
                31u8.put(to)?;
                guest.put(to)?;
                to.put(counts)
            }
            Self::AskImage { tool, seconds } => {
                32u8.put(to)?;
                tool.put(to)?;
                seconds.put(to)
            }
            Self::Image { id, tool } => {
                33u8.put(to)?;
                id.put(to)?;
                tool.put(to)
            }
            Self::Card {
                step,
                digest,
                ref seal,
            } => {
                34u8.put(to)?;
                step.put(to)?;
                digest.put(to)?;
                seal.put(to)
            }
            Self::CardIs { ref state } => {
                35u8.put(to)?;
                state.put(to)
            }
            Self::AskFull {} => 36u8.put(to),
            Self::Full { disks } => {
                37u8.put(to)?;
                to.put(disks)
            }
            Self::AskVolumes { from } => {
                38u8.put(to)?;
                from.put(to)
            }
            Self::Volumes { volumes } => {
                39u8.put(to)?;
                to.put(volumes)
            }
            Self::Volume { order } => {
                40u8.put(to)?;
                to.put(order)
            }
            Self::VolumeIs { id, state } => {
                41u8.put(to)?;
                id.put(to)?;
                state.put(to)
            }
            Self::AskRenewals {} => 42u8.put(to),
            Self::Renewals { renewals } => {
                43u8.put(to)?;
                to.put(renewals)
            }
            Self::Contents {
                id,
                chunk,
                piece,
                asks,
                bytes,
            } => {
                44u8.put(to)?;
                id.put(to)?;
                chunk.put(to)?;
                piece.put(to)?;
                asks.put(to)?;
                to.put(bytes)
            }
            Self::AskContents { id, chunk, pieces } => {
                45u8.put(to)?;
                id.put(to)?;
                chunk.put(to)?;
                pieces.put(to)
            }
            Self::Compare {
                guest,
                id,
                mends: repairs,
            } => {
                46u8.put(to)?;
                guest.put(to)?;
                id.put(to)?;
                repairs.put(to)
            }
            Self::Compared { id, state } => {
                47u8.put(to)?;
                id.put(to)?;
                state.put(to)
            }
            Self::AskUnstarted { guest } => {
                48u8.put(to)?;
                guest.put(to)
            }
            Self::Unstarted { guest, why } => {
                49u8.put(to)?;
                guest.put(to)?;
                to.put(why)
            }
            Self::AskHealth {} => 50u8.put(to),
            Self::Health { ref health } => {
                51u8.put(to)?;
                health.put(to)
            }
            Self::AskCheckpoints {} => 52u8.put(to),
            Self::Checkpoints { guests } => {
                53u8.put(to)?;
                to.put(guests)
            }
            Self::AskDamage { from } => {
                54u8.put(to)?;
                from.put(to)
            }
            Self::Damage { from, page } => {
                55u8.put(to)?;
                from.put(to)?;
                to.put(page)
            }
            Self::Input {
                guest,
                stream,
                from,
                bytes,
            } => {
                64u8.put(to)?;
                guest.put(to)?;
                stream.put(to)?;
                from.put(to)?;
                to.put(bytes)
            }
            Self::InputAck { stream, next } => {
                65u8.put(to)?;
                stream.put(to)?;
                next.put(to)
            }
            Self::AskLog { from } => {
                66u8.put(to)?;
                from.put(to)
            }
            Self::Log {
                incarnation,
                from,
                end,
                bytes,
            } => {
                67u8.put(to)?;
                incarnation.put(to)?;
                from.put(to)?;
                end.put(to)?;
                to.put(bytes)
            }
            Self::AskAlert { index } => {
                68u8.put(to)?;
                index.put(to)
            }
            Self::Alert { index, page } => {
                69u8.put(to)?;
                index.put(to)?;
                to.put(page)
            }
            Self::AskService { service } => {
                70u8.put(to)?;
                service.put(to)
            }
            Self::Service { service, report } => {
                71u8.put(to)?;
                service.put(to)?;
                to.put(report)
            }
            Self::AskStream { request } => {
                74u8.put(to)?;
                request.put(to)
            }
            Self::AskAddresses { guest } => {
                72u8.put(to)?;
                guest.put(to)
            }
            Self::Addresses { guest, addresses } => {
                73u8.put(to)?;
                guest.put(to)?;
                to.put(addresses)
            }
            Self::AskGuestAgent { guest, request } => {
                100u8.put(to)?;
                guest.put(to)?;
                request.put(to)
            }
            Self::GuestAgent {
                request,
                status,
                serial,
                page,
            } => {
                101u8.put(to)?;
                request.put(to)?;
                status.put(to)?;
                serial.put(to)?;
                to.put(page)
            }
            Self::TellInit {
                guest,
                epoch,
                part,
                page,
            } => {
                102u8.put(to)?;
                guest.put(to)?;
                epoch.put(to)?;
                part.put(to)?;
                to.put(page)
            }
            Self::AskLastOutput { guest, offset } => {
                103u8.put(to)?;
                guest.put(to)?;
                offset.put(to)
            }
            Self::LastOutput {
                guest,
                offset,
                epoch,
                bytes,
            } => {
                104u8.put(to)?;
                guest.put(to)?;
                offset.put(to)?;
                epoch.put(to)?;
                to.put(bytes)
            }
            Self::AskArchived { digest } => {
                105u8.put(to)?;
                digest.put(to)
            }
            Self::Archived { digest, is_stored } => {
                106u8.put(to)?;
                digest.put(to)?;
                is_stored.put(to)
            }
            Self::AskDisk {} => 80u8.put(to),
            Self::Disk { report } => {
                81u8.put(to)?;
                to.put(report)
            }
            Self::AskPool {} => 96u8.put(to),
            Self::Pool { report } => {
                97u8.put(to)?;
                to.put(report)
            }
            Self::AskDatasets { from } => {
                82u8.put(to)?;
                from.put(to)
            }
            Self::Datasets { from, page } => {
                83u8.put(to)?;
                from.put(to)?;
                to.put(page)
            }
            Self::Job {
                incarnation,
                request,
            } => {
                84u8.put(to)?;
                incarnation.put(to)?;
                to.put(request)
            }
            Self::JobIs { id, status } => {
                85u8.put(to)?;
                id.put(to)?;
                status.put(to)
            }
            Self::CancelJob { id } => {
                86u8.put(to)?;
                id.put(to)
            }
            Self::Repacked { ref package } => {
                120u8.put(to)?;
                package.put(to)
            }
            Self::Diagnose { request } => {
                121u8.put(to)?;
                to.put(request)
            }
            Self::Diagnosis { incarnation, reply } => {
                122u8.put(to)?;
                incarnation.put(to)?;
                to.put(reply)
            }
            Self::AskMedia { request } => {
                125u8.put(to)?;
                request.put(to)
            }
            Self::Media { id, reply } => {
                126u8.put(to)?;
                id.put(to)?;
                to.put(reply)
            }
            Self::AskEcho { token, padding } => {
                123u8.put(to)?;
                token.put(to)?;
                to.put(padding)
            }
            Self::Echo { token, padding } => {
                124u8.put(to)?;
                token.put(to)?;
                to.put(padding)
            }
            Self::AskGuestHealth {} => 87u8.put(to),
            Self::GuestHealth { guests } => {
                88u8.put(to)?;
                to.put(guests)
            }
        }
    }

    /// Reads one.
    ///
    /// # Errors
    /// [`Malformed`] when the bytes are none.
    pub fn get(bytes: &'a [u8]) -> Result<Self, Malformed> {
        let mut from = Reader::new(bytes);
        let from = &mut from;
        let message = match u8::get(from)? {
            ASK => Self::Ask {
                digest: Wire::get(from)?,
                first: Wire::get(from)?,
                wanted: Wire::get(from)?,
            },
            1 => Self::Piece {
                digest: Wire::get(from)?,
                number: Wire::get(from)?,
                bytes: limited(from, PIECE)?,
            },
            2 => Self::NotHere {
                digest: Wire::get(from)?,
            },
            3 => Self::Offer {
                digest: Wire::get(from)?,
                length: Wire::get(from)?,
            },
            4 => Self::Have {
                digest: Wire::get(from)?,
                bytes: Wire::get(from)?,
            },
            5 => Self::Refuse {
                digest: Wire::get(from)?,
                why: Wire::get(from)?,
            },
            6 => Self::Listen {
                guest: Wire::get(from)?,
                from: Wire::get(from)?,
            },
            7 => Self::Said {
                guest: Wire::get(from)?,
                from: Wire::get(from)?,
                bytes: limited(from, CONSOLE_BYTES)?,
            },
            8 => Self::Type {
                guest: Wire::get(from)?,
                bytes: limited(from, CONSOLE_BYTES)?,
            },
            9 => Self::Elsewhere {
                guest: Wire::get(from)?,
            },
            10 => Self::Save {
                guest: Wire::get(from)?,
                epoch: Wire::get(from)?,
                id: Wire::get(from)?,
            },
            11 => Self::NotSaved {
                guest: Wire::get(from)?,
                id: Wire::get(from)?,
                why: Wire::get(from)?,
            },
            12 => Self::Follow {
                guest: Wire::get(from)?,
            },
            13 => Self::Goes {
                guest: Wire::get(from)?,
                progress: Wire::get(from)?,
            },
            14 => Self::Time {
                time: Wire::get(from)?,
            },
            15 => Self::AskTime {},
            16 => Self::AskGear {
                guest: Wire::get(from)?,
            },
            17 => Self::Geared {
                guest: Wire::get(from)?,
                gear: from.rest(),
            },
            18 => Self::AskCards {
                guest: Wire::get(from)?,
            },
            19 => Self::Counted {
                guest: Wire::get(from)?,
                cards: from.rest(),
            },
            20 => Self::AskAsleep {},
            21 => Self::Asleep {
                guests: Wire::get(from)?,
            },
            22 => Self::Wake {
                guest: Wire::get(from)?,
            },
            23 => Self::Awake {
                guest: Wire::get(from)?,
            },
            24 => Self::AskSilent {},
            25 => Self::Silent {
                guests: from.rest(),
            },
            26 => Self::AskLoad {},
            27 => Self::Load { load: from.rest() },
            28 => Self::AskCourses {},
            29 => Self::Courses {
                courses: from.rest(),
            },
            30 => Self::AskCounts {
                guest: Wire::get(from)?,
            },
            31 => Self::Counts {
                guest: Wire::get(from)?,
                counts: from.rest(),
            },
            32 => Self::AskImage {
                tool: Wire::get(from)?,
                seconds: Wire::get(from)?,
            },
            33 => Self::Image {
                id: Wire::get(from)?,
                tool: Wire::get(from)?,
            },
            34 => Self::Card {
                step: Wire::get(from)?,
                digest: Wire::get(from)?,
                seal: Wire::get(from)?,
            },
            35 => Self::CardIs {
                state: Wire::get(from)?,
            },
            36 => Self::AskFull {},
            37 => Self::Full { disks: from.rest() },
            38 => Self::AskVolumes {
                from: Wire::get(from)?,
            },
            39 => Self::Volumes {
                volumes: from.rest(),
            },
            40 => Self::Volume { order: from.rest() },
            41 => Self::VolumeIs {
                id: Wire::get(from)?,
                state: Wire::get(from)?,
            },
            42 => Self::AskRenewals {},
            43 => Self::Renewals {
                renewals: from.rest(),
            },
            44 => Self::Contents {
                id: Wire::get(from)?,
                chunk: Wire::get(from)?,
                piece: Wire::get(from)?,
                asks: Wire::get(from)?,
                bytes: limited(from, CHUNK_PIECE)?,
            },
            45 => Self::AskContents {
                id: Wire::get(from)?,
                chunk: Wire::get(from)?,
                pieces: Wire::get(from)?,
            },
            46 => Self::Compare {
                guest: Wire::get(from)?,
                id: Wire::get(from)?,
                mends: Wire::get(from)?,
            },
            47 => Self::Compared {
                id: Wire::get(from)?,
                state: Wire::get(from)?,
            },
            48 => Self::AskUnstarted {
                guest: Wire::get(from)?,
            },
            49 => Self::Unstarted {
                guest: Wire::get(from)?,
                why: from.rest(),
            },
            50 => Self::AskHealth {},
            51 => Self::Health {
                health: Wire::get(from)?,
            },
            52 => Self::AskCheckpoints {},
            53 => Self::Checkpoints {
                guests: from.rest(),
            },
            54 => Self::AskDamage {
                from: Wire::get(from)?,
            },
            55 => Self::Damage {
                from: Wire::get(from)?,
                page: from.rest(),
            },
            64 => Self::Input {
                guest: Wire::get(from)?,
                stream: Wire::get(from)?,
                from: Wire::get(from)?,
                bytes: limited(from, CONSOLE_BYTES)?,
            },
            65 => Self::InputAck {
                stream: Wire::get(from)?,
                next: Wire::get(from)?,
            },
            66 => Self::AskLog {
                from: Wire::get(from)?,
            },
            67 => Self::Log {
                incarnation: Wire::get(from)?,
                from: Wire::get(from)?,
                end: Wire::get(from)?,
                bytes: limited(from, CONSOLE_BYTES)?,
            },
            68 => Self::AskAlert {
                index: Wire::get(from)?,
            },
            69 => Self::Alert {
                index: Wire::get(from)?,
                page: from.rest(),
            },
            70 => Self::AskService {
                service: Wire::get(from)?,
            },
            71 => Self::Service {
                service: Wire::get(from)?,
                report: from.rest(),
            },
            72 => Self::AskAddresses {
                guest: Wire::get(from)?,
            },
            73 => Self::Addresses {
                guest: Wire::get(from)?,
                addresses: from.rest(),
            },
            74 => Self::AskStream {
                request: Wire::get(from)?,
            },
            90 => Self::AskSuspended {},
            91 => Self::Suspended {
                guests: Wire::get(from)?,
            },
            100 => Self::AskGuestAgent {
                guest: Wire::get(from)?,
                request: Wire::get(from)?,
            },
            101 => Self::GuestAgent {
                request: Wire::get(from)?,
                status: Wire::get(from)?,
                serial: Wire::get(from)?,
                page: limited(from, guest_agent::PAGE_BYTES)?,
            },
            102 => Self::TellInit {
                guest: Wire::get(from)?,
                epoch: Wire::get(from)?,
                part: Wire::get(from)?,
                page: limited(from, guest_agent::PAGE_BYTES)?,
            },
            103 => Self::AskLastOutput {
                guest: Wire::get(from)?,
                offset: Wire::get(from)?,
            },
            104 => Self::LastOutput {
                guest: Wire::get(from)?,
                offset: Wire::get(from)?,
                epoch: Wire::get(from)?,
                bytes: limited(from, CONSOLE_BYTES)?,
            },
            105 => Self::AskArchived {
                digest: Wire::get(from)?,
            },
            106 => Self::Archived {
                digest: Wire::get(from)?,
                is_stored: Wire::get(from)?,
            },
            80 => Self::AskDisk {},
            81 => Self::Disk {
                report: from.rest(),
            },
            96 => Self::AskPool {},
            97 => Self::Pool {
                report: from.rest(),
            },
            82 => Self::AskDatasets {
                from: Wire::get(from)?,
            },
            83 => Self::Datasets {
                from: Wire::get(from)?,
                page: from.rest(),
            },
            84 => Self::Job {
                incarnation: Wire::get(from)?,
                request: from.rest(),
            },
            85 => Self::JobIs {
                id: Wire::get(from)?,
                status: Wire::get(from)?,
            },
            86 => Self::CancelJob {
                id: Wire::get(from)?,
            },
            120 => Self::Repacked {
                package: Wire::get(from)?,
            },
            121 => Self::Diagnose {
                request: from.rest(),
            },
            122 => Self::Diagnosis {
                incarnation: Wire::get(from)?,
                reply: from.rest(),
            },
            125 => Self::AskMedia {
                request: Wire::get(from)?,
            },
            126 => Self::Media {
                id: Wire::get(from)?,
                reply: from.rest(),
            },
            123 => Self::AskEcho {
                token: Wire::get(from)?,
                padding: limited(from, PIECE)?,
            },
            124 => Self::Echo {
                token: Wire::get(from)?,
                padding: limited(from, PIECE)?,
            },
            87 => Self::AskGuestHealth {},
            88 => Self::GuestHealth {
                guests: from.rest(),
            },
            _ => return Err(Malformed::Range),
        };
        from.end()?;
        Ok(message)
    }
}

fn limited<'a>(from: &mut Reader<'a>, most: usize) -> Result<&'a [u8], Malformed> {
    if from.left() > most {
        return Err(Malformed::Long);
    }
    Ok(from.rest())
}
