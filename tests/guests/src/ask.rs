//! Asks by ARP who has an address, again and again, so that a test sees which hosts reach one another.
//!
//! The parameter `ask=` lists IPv4 addresses, with a VLAN where the question goes out with a tag:
//! `10.7.0.12,10.7.0.13@20`. The first answer to each makes a line: `HEARD 10.7.0.13@20`.

use heapless::Vec;

use crate::host::address;
use crate::println;
use crate::virtio::net::{Card, Mac};

/// Questions, at most.
const QUESTIONS: usize = 8;
/// The type of a frame with a VLAN's tag, and where that is.
const TAGGED: [u8; 2] = [0x81, 0x00];
const TAG_AT: usize = 12;
/// What an ARP packet begins with, up to its operation: a request, and a reply.
const REQUEST: [u8; 10] = [0x08, 0x06, 0, 1, 8, 0, 6, 4, 0, 1];
const REPLY: [u8; 10] = [0x08, 0x06, 0, 1, 8, 0, 6, 4, 0, 2];

struct Question {
    text: &'static str,
    ip: [u8; 4],
    vlan: Option<u16>,
    is_answered: bool,
}

/// What is asked.
#[derive(Default)]
pub struct Asker(Vec<Question, QUESTIONS>);

impl Asker {
    /// With the questions of a parameter. What is none is left out.
    pub fn new(list: &'static str) -> Self {
        let questions = list.split(',').filter_map(|text| {
            let (ip, vlan) = text.split_once('@').unwrap_or((text, ""));
            Some(Question {
                text,
                ip: address(ip)?,
                vlan: vlan.parse().ok(),
                is_answered: false,
            })
        });
        Self(questions.take(QUESTIONS).collect())
    }

    /// Sends each question once, from this station.
    pub fn ask(&self, card: &mut Card, mac: Mac, ip: [u8; 4]) {
        for question in &self.0 {
            let tag = question.vlan.map(u16::to_be_bytes);
            let tag = tag.map(|[high, low]| [TAGGED[0], TAGGED[1], high, low]);
            let tag = tag.as_ref().map_or(&[][..], |tag| &tag[..]);
            let parts = [
                &[0xff; 6][..],
                &mac,
                tag,
                &REQUEST,
                &mac,
                &ip,
                &[0; 6],
                &question.ip,
            ];
            card.put(64, |frame| {
                frame.fill(0);
                let mut at = 0;
                for part in parts {
                    frame[at..at + part.len()].copy_from_slice(part);
                    at += part.len();
                }
            });
        }
        if !self.0.is_empty() {
            card.kick();
        }
    }

    /// Looks whether a frame answers a question.
    pub fn hear(&mut self, frame: &[u8]) {
        let (vlan, packet) = match frame.get(TAG_AT..) {
            Some([0x81, 0x00, high, low, packet @ ..]) => {
                (Some(u16::from_be_bytes([*high, *low]) & 0xfff), packet)
            }
            Some(packet) => (None, packet),
            None => return,
        };
        let Some(from) = packet.strip_prefix(&REPLY).and_then(|rest| rest.get(6..10)) else {
            return;
        };
        for question in &mut self.0 {
            if question.ip == from && question.vlan == vlan && !question.is_answered {
                question.is_answered = true;
                println!("HEARD {}", question.text);
            }
        }
    }
}
