//! A hostile driver and a hostile agent against the agent's port and the power key, among tools' requests and
//! migrations. Answers stay bounded, every state can be restored, and nothing outside the guest's RAM is touched.
#![no_main]

use el2_hyp::addr::Ipa;
use el2_hyp::device::virtio::agent_port::{AgentPort, MULTIPORT, QUEUES};
use el2_hyp::device::virtio::power_key::PowerKey;
use el2_hyp::device::virtio::queue::Layout;
use el2_hyp::device::virtio::signals::Signals;
use el2_hyp::device::virtio::testing::Ram;
use el2_hyp::guest_agent::testing::FakeAgent;
use el2_hyp::guest_agent::{MAX_INTERFACES_BYTES, MAX_MESSAGE_BYTES, MESSAGE_PAGE_BYTES, Request};
use el2_hyp::record::{Decoder, Encoder};
use el2_hyp::vgic::Width;
use hearth_fuzz::virtio;
use libfuzzer_sys::arbitrary::{Result, Unstructured};
use libfuzzer_sys::fuzz_target;

const WIDTHS: [Width; 4] = [Width::Word, Width::Byte, Width::Half, Width::Double];

/// Both devices get the same accesses.
#[derive(Default)]
struct Scene {
    port: AgentPort,
    port_signals: Signals,
    key: PowerKey,
    key_signals: Signals,
    layouts: Vec<Layout>,
    now_ms: u64,
}

impl Scene {
    fn write(&mut self, offset: u64, width: Width, value: u64) {
        self.port.write(offset, width, value, &self.port_signals);
        self.key.write(offset, width, value, &self.key_signals);
    }

    fn set_up(&mut self, u: &mut Unstructured<'_>) -> Result<()> {
        let features = u.arbitrary::<u64>()? & (MULTIPORT | 3 << 28);
        let mut layouts = Vec::new();
        for _ in 0..QUEUES {
            layouts.extend(virtio::layout(u)?);
        }
        virtio::set_up(features, &layouts, |offset, value| {
            self.write(offset, Width::Word, value.into())
        });
        self.layouts = layouts;
        Ok(())
    }

    fn migrate(&mut self) {
        let mut bytes = [0; 1024];
        let to = &mut Encoder::new(&mut bytes);
        self.port.to_record(to);
        self.key.to_record(to);
        let (from, owed) = (&mut Decoder::new(&bytes), self.port.session.owes_thaw());
        self.port = AgentPort::from_record(from).expect("its own record");
        self.key = PowerKey::from_record(from).expect("its own record");
        assert_eq!(self.port.session.owes_thaw(), owed);
    }

    fn step(&mut self, u: &mut Unstructured<'_>, ram: &Ram) -> Result<()> {
        let session = &mut self.port.session;
        match u.int_in_range(0..=19)? {
            0 => self.set_up(u)?,
            1 => {
                let (offset, width) = (virtio::register(u)?, *u.choose(&WIDTHS)?);
                self.write(offset, width, u.arbitrary::<u16>()?.into());
                let value = self.port.read(offset, width, &self.port_signals)
                    | self.key.read(offset, width, &self.key_signals);
                assert_eq!(value & !width.mask(), 0);
            }
            2 | 3 => {
                self.key.press();
                let _ = self.key.serve(ram, &self.key_signals);
                let _ = self.port.serve(ram, &self.port_signals);
            }
            4 => self.migrate(),
            5 => {
                session.ping(self.now_ms);
                self.now_ms += u64::from(u.arbitrary::<u16>()?);
            }
            6 => session.set_connected(u.ratio(3, 4)?),
            7 | 8 => {
                let token = u.int_in_range(0..=2)?;
                let request = *u.choose(&[
                    Request::Interfaces,
                    Request::Freeze(token),
                    Request::Thaw(token),
                ])?;
                assert!(session.request(request, self.now_ms).text.len() <= MAX_INTERFACES_BYTES);
            }
            9 => {
                let length = u.int_in_range(0..=48)?;
                session.receive(&u.bytes(length)?.repeat(u.arbitrary::<u8>()?.into()));
            }
            // A proper answer to a whole command leads to the states behind the synchronisation.
            10..=12
                if [&b"\xff"[..], b"{\"execute"]
                    .iter()
                    .any(|it| session.output().starts_with(it)) =>
            {
                let mut agent = FakeAgent::default();
                agent.accept(session, usize::MAX);
                while let Some(answer) = agent.execute() {
                    session.receive(&answer);
                }
            }
            13 => {
                let control = [
                    1,
                    0,
                    0,
                    0,
                    u.int_in_range(0..=8)?,
                    0,
                    u.int_in_range(0..=1)?,
                    0,
                ];
                let _ = ram.write(Ipa(virtio::address(u)?), &control);
            }
            18 => _ = session.health(self.now_ms),
            19 => {
                let (token, length) = (u.int_in_range(0..=2)?, u.int_in_range(0..=17_000u16)?);
                let message = vec![u.arbitrary::<u8>()?; length.into()];
                for (index, page) in
                    (u.int_in_range(0..=1u8)?..).zip(message.chunks(MESSAGE_PAGE_BYTES))
                {
                    session.put_page(token, length, index, page, self.now_ms);
                }
                assert!(
                    session
                        .request(Request::Stream(token), self.now_ms)
                        .text
                        .len()
                        <= MAX_MESSAGE_BYTES
                );
            }
            _ => {
                let layout = u.choose(&self.layouts)?;
                virtio::act(u, ram, layout)?;
            }
        }
        Ok(())
    }
}

fuzz_target!(|data: &[u8]| {
    virtio::with_ram(|ram| {
        let (mut scene, mut u) = (Scene::default(), Unstructured::new(data));
        // An input that ends within a step ends the run.
        let _ = scene.set_up(&mut u);
        while !u.is_empty() && scene.step(&mut u, ram).is_ok() {}
    });
});
